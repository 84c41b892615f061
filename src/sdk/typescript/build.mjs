// Builds dist/: generates code from the repository's proto files, and compiles it with src/. `npm pack` runs this.
import { execFileSync } from 'node:child_process';
import { copyFileSync, readFileSync, rmSync, writeFileSync } from 'node:fs';

const run = (tool, ...args) => execFileSync(process.execPath, [`node_modules/${tool}`, ...args], { stdio: 'inherit' });
const buf = (...args) => run('@bufbuild/buf/bin/buf', ...args);

const ROOT = '../../..';
const protos = [`${ROOT}/proto`, ...['authzed', 'google', 'quorate/v1'].flatMap((it) => ['--path', `${ROOT}/proto/${it}`])];
const plugin = {
  local: [process.execPath, 'node_modules/@bufbuild/protoc-gen-es/bin/protoc-gen-es'],
  out: 'generated',
  opt: ['target=ts', 'import_extension=js'],
};

for (const directory of ['generated', 'dist']) rmSync(directory, { recursive: true, force: true });
buf('generate', ...protos, '--template', JSON.stringify({ version: 'v2', plugins: [plugin] }));
// All services, for `Client.call`. Of the generated code, only the files that src/ imports are compiled.
buf('build', ...protos, '--as-file-descriptor-set', '--exclude-source-info', '--output', 'generated/descriptors.binpb');
const descriptors = readFileSync('generated/descriptors.binpb', 'base64');
writeFileSync('generated/descriptors.ts', `export const DESCRIPTORS: string = '${descriptors}';\n`);
run('typescript/bin/tsc');
copyFileSync(`${ROOT}/LICENSE`, 'LICENSE');
