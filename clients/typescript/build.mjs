/**
 * Builds the package. The code is compiled once, to CommonJS, so that a process has one copy of each class. `dist/esm`
 * re-exports that code, and has its own declarations, because the types of @bufbuild/protobuf differ between its two
 * module formats.
 */

import { execSync } from "node:child_process";
import { cpSync, existsSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { posix } from "node:path";

// Output goes to stderr, because `npm pack` prints the file's name on stdout.
const run = (command) => execSync(command, { stdio: ["ignore", 2, 2] });

// npm does not install the build tools before it packs or installs a directory.
if (!existsSync("node_modules/@bufbuild/buf")) run("npm ci --prefix . --include=dev --ignore-scripts");
rmSync("dist", { recursive: true, force: true });
run("buf generate && tsc");

cpSync("dist/cjs", "dist/esm", { recursive: true, filter: (path) => !path.endsWith(".js") });
writeFileSync("dist/esm/package.json", '{ "type": "module" }\n');
const stubs = readdirSync("dist/cjs/gen/raftsched/v1").filter((name) => name.endsWith(".js"));
for (const entry of ["index.js", ...stubs.map((name) => `gen/raftsched/v1/${name}`)]) {
  const names = Object.keys(createRequire(import.meta.url)(`./dist/cjs/${entry}`));
  const source = posix.relative(posix.dirname(`esm/${entry}`), `cjs/${entry}`);
  writeFileSync(`dist/esm/${entry}`, `export { ${names.join(", ")} } from "${source}";\n`);
}
