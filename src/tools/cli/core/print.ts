/** Formats replies for the terminal, in the style of redis-cli. */

import { utf8Of } from '../../../base/api/json/bytes.ts'
import { keyOf } from '../../../base/api/json/reply.ts'
import { jsonText } from '../../../base/api/json/text.ts'
import { convertNested, type NestedForm } from '../../../base/api/nested.ts'
import type { CommandResponse, KeyValue } from '../../../base/gen/clusterpb/cluster.ts'
import type { Input, Output, Shell } from './shell.ts'

/**
 * Double-quotes bytes as redis-cli does. Anything but printable ASCII or UTF-8 is escaped, so it cannot control a
 * terminal.
 */
export function quoted(bytes: Uint8Array): string {
  const text = utf8Of(bytes)
  if (text !== undefined && !hasControls(text)) return `"${text.replace(/["\\]/g, '\\$&')}"`
  let out = ''
  for (const byte of bytes) {
    const char = String.fromCharCode(byte)
    if (char === '"' || char === '\\') out += `\\${char}`
    else if (char === '\n') out += '\\n'
    else if (char === '\r') out += '\\r'
    else if (char === '\t') out += '\\t'
    else out += byte >= 0x20 && byte < 0x7f ? char : `\\x${byte.toString(16).padStart(2, '0')}`
  }
  return `"${out}"`
}

function hasControls(text: string): boolean {
  return /\p{Cc}/u.test(text)
}

/**
 * Prints a value on its own line. Pipes and files get the exact bytes. A terminal gets it quoted if it contains control
 * characters other than line breaks and tabs.
 */
export function printValue(output: Output, value: Uint8Array): void {
  const text = utf8Of(value)
  const isSafe = text !== undefined && !hasControls(text.replace(/[\n\t]/g, ''))
  output.write(output.isTerminal && !isSafe ? quoted(value) : value)
  output.write('\n')
}

export function printReply(output: Output, response: CommandResponse): void {
  const reply = response.response
  switch (reply?.$case) {
    case undefined:
      output.write('(nil)\n')
      return
    case 'value':
      printValue(output, reply.value)
      return
    case 'success':
      output.write(`${successText(reply.value, response.affected)}\n`)
      return
    case 'count':
      output.write(`(integer) ${reply.value}\n`)
      return
    case 'list':
      output.write(`${listText(reply.value.list)}\n${cursorText(response.cursor)}`)
      return
    case 'nested':
      output.write(`${convertNested(reply.value, nestedLines).join('\n')}\n`)
      return
    case 'map':
      for (const [name, values] of Object.entries(reply.value.map)) {
        output.write(`${name}\n${listText(values.list)}\n`)
      }
      return
  }
}

const unquoted = (text: Uint8Array) => quoted(text).slice(1, -1)

const nestedLines: NestedForm<string[]> = {
  nil: ['(nil)'],
  bytes: bytes => [quoted(bytes)],
  status: text => [unquoted(text)],
  error: text => [`(error) ${unquoted(text)}`],
  integer: value => [`(integer) ${value}`],
  array: items => numbered(items, ')'),
  pairs: pairs =>
    numbered(
      pairs.map(([name, value]) =>
        value.length === 1 ? [`${name.join(' ')} => ${value[0]}`] : [`${name.join(' ')} =>`, ...value],
      ),
      '#',
    ),
}

/** Numbers the items, and indents the further lines of each. */
function numbered(items: readonly string[][], mark: string): string[] {
  if (items.length === 0) return ['(empty list)']
  const width = String(items.length).length
  return items.flatMap((lines, index) => {
    const label = `${String(index + 1).padStart(width)}${mark} `
    return lines.map((line, i) => (i === 0 ? label : ' '.repeat(label.length)) + line)
  })
}

/**
 * Formats a scan's cursor as it must be typed in the next call, quoted if necessary, or reports the end of the scan.
 */
function cursorText(cursor: Uint8Array | undefined): string {
  if (cursor === undefined || cursor.length === 0) return ''
  const text = utf8Of(cursor)
  if (text === '0') return 'cursor 0: scan complete\n'
  return `cursor ${text !== undefined && /^[\w.-]+$/.test(text) ? text : quoted(cursor)}\n`
}

/** HSET returns both a success flag and the number of new fields. Redis users expect the number. */
function successText(success: boolean, affected: bigint | undefined): string {
  if (!success) return '(nil)'
  return affected === undefined ? 'OK' : `(integer) ${affected}`
}

function listText(items: readonly KeyValue[]): string {
  if (items.length === 0) return '(empty list)'
  const width = String(items.length).length
  const lines = items.map((item, index) => {
    const key = keyOf(item)
    const number = String(index + 1).padStart(width)
    if (item.type !== undefined && item.value === undefined)
      return `${number}# ${quoted(key!)} (${item.type})`
    if (item.value === undefined) return `${number}) ${key === undefined ? '(nil)' : quoted(key)}`
    if (key === undefined) return `${number}) ${quoted(item.value)}`
    return `${number}# ${quoted(key)} => ${quoted(item.value)}`
  })
  return lines.join('\n')
}

export function printJson(output: Output, value: unknown): void {
  output.write(`${jsonText(value)}\n`)
}

export const clearScreen = '\x1b[H\x1b[2J'

export const isJson = ({ options }: Pick<Input, 'options'>) => options.output === 'json'

/** Prints a subcommand's result as JSON or as text, depending on --output. */
export function printResult(input: Input, { stdout }: Shell, json: unknown, text: string): void {
  if (isJson(input)) printJson(stdout, json)
  else stdout.write(`${text}\n`)
}

// --- Numbers ---------------------------------------------------------------------------------------------

/** `1 key`, `2 keys`. */
export function countText(count: number, noun: string): string {
  return `${count} ${noun}${count === 1 ? '' : 's'}`
}
