// Accepts TLS, and passes the plain bytes on to another port of the same host, so that a relay there can read them.
//
//     node tls_terminator.mjs HOST PORT PLAIN_PORT CERT_FILE KEY_FILE
import { readFileSync } from "node:fs";
import net from "node:net";
import tls from "node:tls";

const [host, port, plainPort, cert, key] = process.argv.slice(2);

tls.createServer({ cert: readFileSync(cert), key: readFileSync(key), noDelay: true }, near => {
  const far = net.connect({ host, port: plainPort, noDelay: true });
  near.on("error", () => far.end()).pipe(far);
  far.on("error", () => near.destroy()).pipe(near);
}).listen(port, host, () => console.log("ready"));
