// Connects a crowd of watchers to one node, and measures the node's memory as the kernel reports it. Every second
// watcher stops reading. crowd.lua runs this program, and reads its lines "NAME NUMBER".
package main

import (
	"bufio"
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"flag"
	"fmt"
	"io"
	"log"
	"math"
	"net"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	eventBytes = 20000
	valueBytes = 100000
	mark       = "~" // values consist of it, and nothing else in a response has it
	atOnce     = 50  // connections that are opened at the same time
	patience   = 2 * time.Minute

	dataFrame, headersFrame, settingsFrame, goawayFrame, windowFrame = 0, 1, 4, 7, 8
)

var (
	address  = flag.String("address", "", "HOST:PORT of the node, on loopback")
	pid      = flag.Int("pid", 0, "the process of the node")
	ca       = flag.String("ca", "", "the watchers use TLS, and trust this file")
	usesGrpc = flag.Bool("grpc", false, "the watchers use gRPC instead of HTTP/1.1")
	isFull   = flag.Bool("full", false, "fill the store first")
	count    = flag.Int("watchers", 3000, "how many try to connect")
	events   = flag.Int("events", 15, "changes of the watched key")
	history  = flag.Int("history", 0, "bytes of overwrites that fill the caches first")
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// ---- the memory ----

var (
	residentPattern = regexp.MustCompile(`VmRSS:\s*(\d+)`)
	socketPattern   = regexp.MustCompile(`skmem:\(r(\d+),rb\d+,t\d+,tb\d+,f(\d+),w(\d+)`)
)

func sum(pattern *regexp.Regexp, text []byte) (total float64) {
	for _, match := range pattern.FindAllSubmatch(text, -1) {
		for _, number := range match[1:] {
			total += must(strconv.ParseFloat(string(number), 64))
		}
	}
	return total
}

func residentBytes() float64 {
	return 1024 * sum(residentPattern, must(os.ReadFile(fmt.Sprintf("/proc/%d/status", *pid))))
}

// Samples the memory until `stop` has a value, and prints the peaks. Sockets that the node has closed count, too.
func sampleMemory(stop chan bool) {
	var total, ofSockets float64
	for {
		sockets := sum(socketPattern, must(exec.Command("ss", "-tmnH", "src", *address).Output()))
		total, ofSockets = math.Max(total, sockets+residentBytes()), math.Max(ofSockets, sockets)
		select {
		case <-stop:
			fmt.Printf("peak_mib %.1f\nsockets_mib %.1f\n", total/(1<<20), ofSockets/(1<<20))
			stop <- true
			return
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// ---- the watchers ----

func frame(kind, flags byte, stream uint32, payload string) string {
	head := append(binary.BigEndian.AppendUint32(nil, uint32(len(payload)))[1:], kind, flags)
	return string(binary.BigEndian.AppendUint32(head, stream)) + payload
}

func widen(by int) string {
	payload := string(binary.BigEndian.AppendUint32(nil, uint32(by)))
	return frame(windowFrame, 0, 0, payload) + frame(windowFrame, 0, 1, payload)
}

func sized(text string) string { return string(rune(len(text))) + text }

func grpcRequest() string {
	head := ""
	for _, field := range [][2]string{{":method", "POST"}, {":scheme", "http"}, {":authority", "localhost"},
		{":path", "/etcdserverpb.Watch/Watch"}, {"content-type", "application/grpc"}, {"te", "trailers"}} {
		head += "\x40" + sized(field[0]) + sized(field[1])
	}
	return "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(settingsFrame, 0, 0, "") + frame(settingsFrame, 1, 0, "") +
		frame(headersFrame, 4, 1, head) + frame(dataFrame, 0, 1, "\x00\x00\x00\x00"+sized("\n"+sized("\n"+sized("watched"))))
}

type watcher struct {
	link   net.Conn
	input  *bufio.Reader
	buffer [16384]byte
}

// Returns the next bytes of the response; nil at its end.
func (w *watcher) next() []byte {
	if !*usesGrpc {
		size, err := w.input.Read(w.buffer[:])
		if err != nil {
			return nil
		}
		return w.buffer[:size]
	}
	for {
		var head [9]byte
		_, err := io.ReadFull(w.input, head[:])
		size := int(binary.BigEndian.Uint32(head[:]) >> 8)
		if err != nil || size > len(w.buffer) || head[3] == goawayFrame || (head[3] == headersFrame && head[4]&1 != 0) {
			return nil
		}
		if _, err := io.ReadFull(w.input, w.buffer[:size]); err != nil {
			return nil
		}
		if head[3] == dataFrame {
			return w.buffer[:size]
		}
	}
}

// Returns nil if the node refuses the watcher.
func connect(number int, secure *tls.Config) *watcher {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, byte(2+number%25))}}
	link := must(dialer.Dial("tcp", *address))
	if secure != nil {
		link = tls.Client(link, secure)
	}
	request := "GET /watch?key=watched HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n"
	if *usesGrpc {
		request = grpcRequest()
		if number%4 != 1 { // half of those that stop reading fill their sockets, and the others their windows
			request += widen(1 << 30)
		}
	}
	link.SetDeadline(time.Now().Add(patience))
	io.WriteString(link, request)
	w := &watcher{link: link, input: bufio.NewReader(link)}
	if first := w.next(); first != nil && (*usesGrpc || bytes.HasPrefix(first, []byte("HTTP/1.1 200"))) {
		return w
	}
	link.Close()
	return nil
}

func (w *watcher) readsAll() bool {
	for left := *events * eventBytes; left > 0; {
		part := w.next()
		if part == nil {
			return false
		}
		left -= bytes.Count(part, []byte(mark))
	}
	return true
}

func connectAll() []*watcher {
	var secure *tls.Config
	if *ca != "" {
		secure = &tls.Config{RootCAs: x509.NewCertPool(), ServerName: strings.Split(*address, ":")[0]}
		secure.RootCAs.AppendCertsFromPEM(must(os.ReadFile(*ca)))
	}
	watchers := make([]*watcher, *count)
	var group sync.WaitGroup
	for first := 0; first < atOnce; first++ {
		group.Add(1)
		go func(i int) {
			defer group.Done()
			for ; i < *count; i += atOnce {
				watchers[i] = connect(i, secure)
			}
		}(first)
	}
	group.Wait()
	return watchers
}

// ---- another client ----

var client = http.Client{Timeout: patience, Transport: &http.Transport{}}

func ask(method, key string, size int) int {
	body := strings.NewReader(strings.Repeat(mark, size))
	response := must(client.Do(must(http.NewRequest(method, "http://"+*address+"/kv/"+key+"?raw", body))))
	defer response.Body.Close()
	must(io.Copy(io.Discard, response.Body))
	return response.StatusCode
}

// Returns the milliseconds for a request that must succeed.
func timed(method, key string, size int) float64 {
	start := time.Now()
	if status := ask(method, key, size); status != http.StatusOK {
		log.Fatalf("%s %s: status %d", method, key, status)
	}
	return time.Since(start).Seconds() * 1000
}

func main() {
	flag.Parse()
	keys, written := 1, 0
	overwrite := func() float64 {
		written++
		return timed("PUT", strconv.Itoa(written%keys), valueBytes)
	}
	timed("PUT", "watched", eventBytes)
	overwrite()
	for *isFull && ask("PUT", strconv.Itoa(keys), valueBytes) == http.StatusOK {
		keys++
	}
	for written*valueBytes < *history {
		overwrite()
	}

	stop := make(chan bool)
	go sampleMemory(stop)
	before := residentBytes()
	watchers := connectAll()
	grown := residentBytes() - before
	var admitted, reading, failed atomic.Int64
	for i, w := range watchers {
		if w == nil {
			continue
		}
		defer w.link.Close()
		admitted.Add(1)
		if i%2 == 0 {
			reading.Add(1)
			go func(w *watcher) {
				if !w.readsAll() {
					failed.Add(1)
				}
				reading.Add(-1)
			}(w)
		}
	}
	for i := 0; i < *events; i++ {
		timed("PUT", "watched", eventBytes)
	}
	for reading.Load() > 0 {
		time.Sleep(20 * time.Millisecond)
	}
	slowest := 0.0
	for written = 0; written*valueBytes <= *history; {
		slowest = math.Max(slowest, math.Max(overwrite(), timed("GET", "0", 0)))
	}
	stop <- true
	<-stop
	fmt.Printf("admitted %d\nfailed %d\nslowest_ms %.0f\neach_kib %.1f\n", admitted.Load(), failed.Load(), slowest,
		grown/1024/float64(admitted.Load()))
}
