// Generates roundhouse/v1/cluster.proto and log.proto from the original files, some of whose names do not compile in
// every language. Services, messages, field numbers and JSON names stay the same. Usage: `node
// scripts/write-contracts.mjs [PROTO_FOLDER]`.
import { readFileSync, writeFileSync } from 'node:fs'

const folder = process.argv[2] ?? 'proto'

/** `key_bytes` collides with Java's accessor for `key`, and `from` is a Python keyword. */
const renamed = [
  [/\bkey_bytes = (\d+);/g, 'binary_key = $1 [json_name = "keyBytes"];'],
  [/\bFrom from = (\d+);/g, 'From begin = $1 [json_name = "from"];'],
]

const options = 'option go_package = "roundhouse/v1;roundhousev1";\noption java_multiple_files = true;'

for (const [source, target] of [
  ['clusterpb/cluster.proto', 'roundhouse/v1/cluster.proto'],
  ['log/v1/log.proto', 'roundhouse/v1/log.proto'],
]) {
  let text = readFileSync(`${folder}/${source}`, 'utf8')
    .replace(
      /^package .*;\n\n(import .*;\n\n)?/m,
      (_, imports = '') => `package roundhouse.v1;\n\n${imports}${options}\n\n`,
    )
    .replace('import "log/v1/log.proto";', 'import "roundhouse/v1/log.proto";')
    .replaceAll('log.v1.Record', 'Record')
    .replace(
      'syntax = "proto3";\n',
      `// Code generated from ${source} by scripts/write-contracts.mjs. DO NOT EDIT.\n\nsyntax = "proto3";\n`,
    )
  for (const [pattern, replacement] of renamed) text = text.replace(pattern, replacement)
  writeFileSync(`${folder}/${target}`, text)
}
