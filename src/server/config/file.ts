/**
 * Parses a YAML, TOML, JSON or `.env` settings file into keys, values and line numbers. It does not know which keys are
 * valid. It never throws: any input yields entries, or errors that name the file and line.
 *
 * Settings are flat, so each key has a scalar or a list of scalars. The yaml package recurses for each level of
 * nesting, and a few thousand levels crash the process, so large or deeply nested files are rejected before parsing.
 */
import { readFileSync, statSync } from 'node:fs'
import { basename } from 'node:path'
import { parseEnv } from 'node:util'
import { parse as parseToml, TomlDate, TomlError } from 'smol-toml'
import { isAlias, isMap, isScalar, isSeq, LineCounter, parseDocument } from 'yaml'
import { isJsonObject, JsonError, numberText, parseJson } from '../../base/api/json/parse.ts'
import { textOf, UnreadableText } from '../../base/lib/saved-text.ts'

export type FileFormat = 'env' | 'yaml' | 'toml' | 'json'

/**
 * A `text` value may be parsed as any type, because YAML and .env files do not distinguish `7` from `"7"` here.
 * `nothing` is a key with an empty value, which counts as unset.
 */
export type FileValue =
  | { readonly kind: 'text' | 'number' | 'boolean'; readonly text: string }
  | { readonly kind: 'list'; readonly items: readonly string[] }
  | { readonly kind: 'nothing' }
  | { readonly kind: 'other'; readonly description: string }

export interface FileEntry {
  /** The key as spelled in the file. */
  readonly key: string
  readonly value: FileValue
  /** One-based, or null if the parser does not report it. */
  readonly line: number | null
}

export interface SettingsFile {
  readonly path: string
  readonly format: FileFormat
  readonly entries: readonly FileEntry[]
  /** Read and syntax errors, each with its location. */
  readonly problems: readonly string[]
  /** For a `.env` file, maps each single-line error to the text of that line. */
  readonly unreadLines: ReadonlyMap<string, string>
}

/** It is often pasted from a web page, looks like a space and causes misleading errors. */
export const noBreakSpace = '\u00a0'
export const hasNoBreakSpace = 'contains a no-break space (U+00A0)'

const fileBytesMax = 32 * 1024
/** Limit on `[` and `{` characters per file. Lists of IPv6 addresses need some. */
const bracketsMax = 200
/** Limit on `- `, `? ` and `: ` sequences per line, each of which can open a nesting level. */
const levelsPerLineMax = 8
const tomlDepthMax = 16

const endings: Readonly<Record<string, FileFormat>> = {
  env: 'env',
  yaml: 'yaml',
  yml: 'yaml',
  toml: 'toml',
  json: 'json',
}
const acceptedEndings = '.yaml, .yml, .toml, .json or .env'

export function formatOf(path: string): FileFormat | null {
  const name = basename(path).toLowerCase()
  if (name.startsWith('.env')) return 'env'
  return endings[/\.([a-z]+)$/.exec(name)?.[1] ?? ''] ?? null
}

/** `conf.yaml:3`, or `conf.yaml` if the line is unknown. */
export function locationOf(path: string, line: number | null): string {
  return line === null ? path : `${path}:${line}`
}

/** Reads and parses a file. Returns null if it is optional and does not exist. */
export function readSettingsFile(path: string, isOptional = false): SettingsFile | null {
  try {
    const { size } = statSync(path)
    if (size > fileBytesMax) return broken(path, tooLarge)
    return parseSettingsFile(path, readFileSync(path))
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException
    // Python virtual environments are often directories named `.env`.
    if (isOptional && (code === 'ENOENT' || code === 'EISDIR')) return null
    return broken(path, reasons[code ?? ''] ?? `cannot be read: ${(error as Error).message}`)
  }
}

function broken(path: string, reason: string): SettingsFile {
  const problems = [`${path}: ${reason}`]
  return { path, format: formatOf(path) ?? 'env', entries: [], problems, unreadLines: new Map() }
}

const tooLarge = `larger than ${fileBytesMax / 1024} KiB, the limit for a configuration file`
const reasons: Readonly<Record<string, string>> = {
  ENOENT: 'no such file',
  EISDIR: 'a directory, not a file',
  EACCES: 'permission denied',
}

export function parseSettingsFile(path: string, bytes: Uint8Array): SettingsFile {
  const format = formatOf(path)
  if (format === null) return broken(path, `unknown file extension: expected ${acceptedEndings}`)
  if (bytes.length > fileBytesMax) return broken(path, tooLarge)
  let text: string
  try {
    // Accept CR line endings. No value contains a CR.
    text = textOf(bytes).replaceAll('\r', '\n')
  } catch (error) {
    if (error instanceof UnreadableText) return broken(path, error.message)
    throw error
  }
  const zero = text.split('\n').findIndex(line => line.includes('\0'))
  if (zero !== -1) return broken(path, `line ${zero + 1} contains a NUL byte: expected a text file`)
  if (format === 'yaml' && isNested(text))
    return broken(path, 'nested too deeply: expected flat key-value pairs')
  const { entries, problems: found } = parsers[format](text)
  const space = text.split('\n').findIndex(line => line.includes(noBreakSpace) && !/^[ \t]*#/.test(line))
  const problems =
    found.length === 0 || space === -1
      ? found
      : [...found, { line: space + 1, reason: `this line ${hasNoBreakSpace}` }]
  const errorText = ({ line, reason }: FileError) => `${locationOf(path, line)}: ${printable(reason)}`
  const unread = problems.flatMap(each =>
    each.written === undefined ? [] : [[errorText(each), each.written] as const],
  )
  return { path, format, entries, problems: problems.map(errorText), unreadLines: new Map(unread) }
}

/** Sanitizes file content for messages, so that it cannot send control sequences to a terminal. */
export function printable(text: string, charsMax = 200): string {
  const clean = text.replace(/[\p{Cc}\p{Cf}\u2028\u2029]+/gu, ' ')
  return clean.length > charsMax ? `${clean.slice(0, charsMax)}…` : clean
}

function isNested(text: string): boolean {
  if ((text.match(/[[{]/g) ?? []).length > bracketsMax) return true
  return text
    .split('\n')
    .some(line => (line.replace(/(^|\s)#.*/, '').match(/[-?:](?=\s)/g) ?? []).length > levelsPerLineMax)
}

interface FileError {
  readonly line: number | null
  readonly reason: string
  /** The text of the line, if the error affects no other line. */
  readonly written?: string
}

interface Parsed {
  readonly entries: readonly FileEntry[]
  readonly problems: readonly FileError[]
}

const parsers: Readonly<Record<FileFormat, (text: string) => Parsed>> = {
  env: parseDotenv,
  yaml: parseYaml,
  toml: parseTomlText,
  json: parseJsonText,
}

// --- .env -----------------------------------------------------------------------------------------------------------

const assignment = /^[ \t]*(?:export[ \t]+)?([A-Za-z_][A-Za-z0-9_.-]*)[ \t]*=[ \t]*(.*)$/

/**
 * Values are parsed by Node.js's `parseEnv`, one assignment at a time, because a malformed line would make it silently
 * drop the rest of the file.
 */
function parseDotenv(text: string): Parsed {
  const lines = text.split('\n')
  const entries = new Map<string, FileEntry>()
  const problems: FileError[] = []
  for (let at = 0; at < lines.length; at++) {
    const line = at + 1
    const written = lines[at]!
    if (/^\s*(#|$)/.test(written)) continue
    const match = assignment.exec(written)
    if (match === null) {
      problems.push({ line, reason: `${JSON.stringify(printable(written, 40))} is not NAME=value`, written })
      continue
    }
    const [, key, value] = match as unknown as [string, string, string]
    const quote = /^["'`]/.exec(value)?.[0]
    // The result of `parseEnv` has a prototype, so it cannot hold every name.
    let assigned = `NAME=${value}`
    if (quote !== undefined && !value.slice(1).includes(quote)) {
      // The value continues to the line with the closing quote.
      const end = lines.findIndex((each, index) => index > at && each.includes(quote))
      if (end === -1) {
        problems.push({ line, reason: `${key}: the quote ${quote} is not closed`, written })
        continue
      }
      assigned = [assigned, ...lines.slice(at + 1, end + 1)].join('\n')
      at = end
    }
    const parsed = parseEnv(assigned).NAME ?? ''
    // As in a shell, the last assignment wins.
    entries.set(key, { key, line, value: textValue(parsed) })
  }
  return { entries: [...entries.values()], problems }
}

const textValue = (text: string): FileValue => (text === '' ? { kind: 'nothing' } : { kind: 'text', text })

// --- YAML -----------------------------------------------------------------------------------------------------------

/** Scalars are read as strings, so `zone: 1.10` is not 1.1 and `node_id: no` is not false. */
function parseYaml(text: string): Parsed {
  const lineCounter = new LineCounter()
  const lineAt = (offset: number | undefined) =>
    offset === undefined ? null : lineCounter.linePos(offset).line
  try {
    const document = parseDocument(text, {
      schema: 'failsafe',
      stringKeys: true,
      prettyErrors: false,
      logLevel: 'error',
      lineCounter,
    })
    const problems = document.errors.map(({ pos, message }) => ({
      line: lineAt(pos[0]),
      reason: `invalid YAML: ${message}`,
    }))
    // After a syntax error the keys are unreliable. After a duplicate key they can still be checked.
    if (document.errors.some(error => error.code !== 'DUPLICATE_KEY')) return { entries: [], problems }
    const { contents } = document
    if (contents === null || (isScalar(contents) && isNull(contents))) return { entries: [], problems }
    if (!isMap(contents)) {
      const line = lineAt(contents.range[0])
      return { entries: [], problems: [...problems, { line, reason: shape }] }
    }
    const readNode = (node: unknown): FileValue => {
      if (isAlias(node)) return { kind: 'other', description: 'an alias' }
      if (isSeq(node)) return listOf(node.items.map(readNode))
      if (isMap(node)) return { kind: 'other', description: 'a table' }
      if (node === null || (isScalar(node) && isNull(node))) return { kind: 'nothing' }
      return isScalar(node)
        ? textValue(String(node.value))
        : { kind: 'other', description: 'a non-scalar value' }
    }
    const entries = contents.items.map(({ key, value }): FileEntry => {
      const line = isScalar(key) ? lineAt(key.range?.[0]) : null
      return { key: isScalar(key) ? String(key.value) : '', value: readNode(value), line }
    })
    return { entries, problems }
  } catch (error) {
    return { entries: [], problems: [{ line: null, reason: `invalid YAML: ${(error as Error).message}` }] }
  }
}

const shape = 'the file must contain key-value pairs'

function isNull(scalar: { readonly value: unknown; readonly type?: string | undefined }): boolean {
  return (
    scalar.value === null || (scalar.type === 'PLAIN' && /^(~|null|Null|NULL|)$/.test(String(scalar.value)))
  )
}

function listOf(items: readonly FileValue[]): FileValue {
  if (items.length === 0) return { kind: 'nothing' }
  const texts = items.map(item => (item.kind === 'text' ? item.text : null))
  return texts.every(each => each !== null)
    ? { kind: 'list', items: texts }
    : { kind: 'other', description: 'a list with non-string items' }
}

// --- JSON and TOML --------------------------------------------------------------------------------------------------

function parseJsonText(text: string): Parsed {
  if (text.trim() === '') return { entries: [], problems: [] }
  const lines = new Map<string, number>()
  const problems: FileError[] = []
  const onName = (key: string, line: number) => {
    if (lines.has(key)) problems.push({ line, reason: 'duplicate key' })
    lines.set(key, line)
  }
  try {
    const root = parseJson(text, { onName })
    if (isJsonObject(root)) return { entries: entriesOf(root, lines), problems }
    return { entries: [], problems: [{ line: null, reason: shape }] }
  } catch (error) {
    if (!(error instanceof JsonError)) throw error
    return { entries: [], problems: [{ line: error.line, reason: error.message }] }
  }
}

/** The TOML parser reports the lines of errors, but not of keys. */
function parseTomlText(text: string): Parsed {
  try {
    const root = parseToml(text, { maxDepth: tomlDepthMax, unsafeKeyBehaviour: 'keep' })
    return { entries: entriesOf(root), problems: [] }
  } catch (error) {
    const line = error instanceof TomlError ? error.line : null
    return { entries: [], problems: [{ line, reason: (error as Error).message.split('\n')[0]! }] }
  }
}

const entriesOf = (root: object, lines?: ReadonlyMap<string, number>): FileEntry[] =>
  Object.entries(root).map(([key, value]) => ({
    key,
    value: valueOfScript(value),
    line: lines?.get(key) ?? null,
  }))

function valueOfScript(value: unknown): FileValue {
  const digits = numberText(value)
  if (digits !== null) return { kind: 'number', text: digits }
  if (typeof value === 'string') return textValue(value)
  if (typeof value === 'boolean') return { kind: 'boolean', text: String(value) }
  if (value === null || value === undefined) return { kind: 'nothing' }
  if (Array.isArray(value)) return listOf(value.map(valueOfScript))
  return { kind: 'other', description: value instanceof TomlDate ? 'a date' : 'a table' }
}
