import { readFileSync, statSync } from 'node:fs'
import { replyJson } from '../../../base/api/json/reply.ts'
import { isUtf16, textOf } from '../../../base/lib/saved-text.ts'
import { systemReason } from '../../../base/lib/system-reason.ts'
import { expiryArgument } from '../../../base/lib/units.ts'
import {
  type Argument,
  connectionOptions,
  databaseOption,
  outputOption,
  withDatabase,
} from '../core/connection.ts'
import { printJson, printReply } from '../core/print.ts'
import { type Input, inputOf, type Shell, type Subcommand, UsageError } from '../core/shell.ts'

export const setSubcommand: Subcommand = {
  path: ['set'],
  summary: 'Set a key; returns once the value is durable on a majority of replicas',
  group: 'data',
  isWrite: true,
  positionals: [
    { name: 'key', kind: 'required', describe: 'Up to 1024 bytes' },
    { name: 'value', kind: 'optional', describe: 'Up to 8 MiB; - reads it from standard input' },
  ],
  options: {
    file: { kind: 'text', alias: 'f', describe: 'Read the value from a file', isFile: true },
    text: {
      kind: 'boolean',
      describe: 'Treat the file or standard input as text, and convert it to UTF-8 with LF line endings',
    },
    ex: {
      kind: 'text',
      describe: 'Expire after this many seconds, or a duration such as 1h',
      elsewhere: ['ttl', 'expire'],
    },
    px: { kind: 'text', describe: 'Expire after this many milliseconds' },
    nx: { kind: 'boolean', describe: 'Only if the key does not exist' },
    xx: { kind: 'boolean', describe: 'Only if the key exists' },
    ...outputOption,
    ...databaseOption,
    ...connectionOptions,
  },
  examples: [
    ['set greeting hello', 'prints OK'],
    ['set token x1y2 --ex 60', 'expires after a minute'],
    ['set photo --file photo.jpg', 'stores the exact bytes; same as: set photo - < photo.jpg'],
    ['set -- -key -value', 'arguments that start with a dash'],
  ],
  notes:
    'Prints OK, or (nil) if --nx or --xx prevented the write. To store a single dash as the value, use "run SET key -".',
  run: ({ positionals, options }, shell) =>
    withDatabase({ positionals, options, problems: [] }, shell, async nodes => {
      const args: Argument[] = [positionals[0]!, await valueGiven(positionals[1], options, shell)]
      if (options.ex !== undefined) args.push('EX', expiryArgument(String(options.ex), 'ex'))
      if (options.px !== undefined) args.push('PX', expiryArgument(String(options.px), 'px'))
      if (options.nx === true) args.push('NX')
      if (options.xx === true) args.push('XX')
      const response = await nodes.run('SET', args)
      if (options.output !== 'json') printReply(shell.stdout, response)
      else printJson(shell.stdout, { outcome: 'applied', ...replyJson(response) })
    }),
}

/** The hard limit on values. Larger input is rejected without being read to the end. */
const valueBytesMax = 8 * 2 ** 20

async function valueGiven(
  value: string | undefined,
  { file, text }: Input['options'],
  shell: Shell,
): Promise<Argument> {
  if (file === undefined && value === undefined)
    throw new UsageError([
      'value is missing: pass it as an argument, with --file FILE, or as - for standard input',
    ])
  if (file !== undefined && value !== undefined)
    throw new UsageError(['both a value and --file are given: use only one'])
  if (file === undefined && value !== '-') {
    if (text === true) throw new UsageError(['--text requires --file FILE or - (standard input)'])
    return value!
  }
  const bytes = file === undefined ? await readAll(shell) : readFile(String(file))
  if (text === true) return Buffer.from(textOf(bytes))
  if (isUtf16(bytes))
    shell.stderr.write(
      'warning: the value looks like UTF-16 text, as some Windows programs save it, and is stored unchanged; use --text to convert it to UTF-8\n',
    )
  return bytes
}

function readFile(path: string): Uint8Array {
  try {
    const { size } = statSync(path)
    if (size > valueBytesMax) throw tooLarge(path)
    return readFileSync(path)
  } catch (error) {
    if (error instanceof UsageError) throw error
    throw new UsageError([`--file ${path}: ${systemReason(error)}`])
  }
}

async function readAll(shell: Shell): Promise<Uint8Array> {
  const stream = inputOf(shell)
  if (stream === null) throw new UsageError(['standard input is in use by the prompt: use --file'])
  const chunks: Uint8Array[] = []
  let bytes = 0
  for await (const chunk of stream) {
    chunks.push(Buffer.from(chunk))
    bytes += chunk.length
    if (bytes > valueBytesMax) throw tooLarge('standard input')
  }
  return Buffer.concat(chunks)
}

function tooLarge(description: string): UsageError {
  return new UsageError([`${description} is larger than ${valueBytesMax} bytes, the limit for a value`])
}
