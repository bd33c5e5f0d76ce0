// The rules of ESLint for `make lint`, which installs the packages in build/npm-lint.
import { createRequire } from "node:module";

const require = createRequire(`${process.cwd()}/build/npm-lint/`);
const globals = require("globals");

export default [
  require("@eslint/js").configs.recommended,
  { files: ["src/ui/*.js"], languageOptions: { globals: globals.browser } },
  { files: ["spec/**", "scenarios/**"], languageOptions: { globals: globals.node } },
  ...require("typescript-eslint").configs.recommended.map((config) => ({ ...config, files: ["**/*.ts"] })),
];
