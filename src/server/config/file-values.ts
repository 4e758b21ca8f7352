/** Maps the entries of a settings file to settings, and reports errors and warnings. */
import { basename } from 'node:path'
import { nearest } from '../../base/lib/nearest.ts'
import {
  type FileValue,
  hasNoBreakSpace,
  locationOf,
  noBreakSpace,
  printable,
  type SettingsFile,
} from './file.ts'
import type { Form } from './forms.ts'
import {
  entries,
  fallbackText,
  keysOf,
  type Origin,
  type Setting,
  type SettingName,
  table,
  variablesOf,
} from './table.ts'

/** A value and its origin. The lower rank takes precedence. `value` is undefined if it was invalid. */
export interface Found {
  readonly value: unknown
  readonly origin: Origin
  readonly rank: number
}

const byKey = new Map(entries.flatMap(([name, setting]) => keysOf(setting).map(key => [key, name] as const)))
const byVariable = new Map(
  entries.flatMap(([name, setting]) => variablesOf(setting).map(variable => [variable, name] as const)),
)
/** Variables of the systems that Roundhouse replaces. They are accepted and ignored. */
const idleVariables = ['SEED_NODE_ID']

/**
 * A `.env` file is shared with Compose and other programs, so unknown names in it are ignored, as they are in the
 * environment. Any other file belongs to Roundhouse alone.
 */
const isShared = (file: SettingsFile) => basename(file.path) === '.env'

/** Variables that Node.js, the C library or the AWS SDK read from the environment, as systemd's EnvironmentFile sets it. */
const isProcessVariable = (key: string): boolean =>
  /^(AWS_\w+|(HTTPS?|NO)_PROXY|(https?|no)_proxy|NODE_(OPTIONS|EXTRA_CA_CERTS|ENV)|SSL_CERT_(FILE|DIR)|UV_THREADPOOL_SIZE|TMPDIR|TZ|HOME)$/.test(
    key,
  )

function nameOf(file: SettingsFile, key: string): SettingName | undefined {
  if (file.format !== 'env') return byKey.get(key.toLowerCase().replaceAll('-', '_'))
  return byVariable.get(isShared(file) ? key : key.toUpperCase())
}

/**
 * Returns the settings in a file and appends its errors to `wrong`. An invalid value is an error even if a flag or
 * variable overrides it (`isHidden`), unless the file is shared.
 */
export function valuesIn(
  file: SettingsFile | null,
  wrong: string[],
  rank = 0,
  isHidden: (name: SettingName) => boolean = () => false,
): ReadonlyMap<SettingName, Found> {
  const found = new Map<SettingName, Found>()
  if (file === null) return found
  wrong.push(...file.problems.filter(each => !isForeignLine(file, each)))
  const isEnv = file.format === 'env'
  for (const { key, value, line } of file.entries) {
    const name = nameOf(file, key)
    const location = locationOf(file.path, line)
    const origin: Origin = { kind: 'file', path: file.path, line, name: key }
    if (name === undefined) {
      if (!isShared(file) && !idleVariables.includes(key))
        wrong.push(`${location}: ${unknownText(key, isEnv)}`)
      continue
    }
    if (value.kind === 'nothing') continue
    if (name === 'configFile' && !isShared(file)) {
      wrong.push(`${location}: ${key}: a configuration file cannot include another one`)
      continue
    }
    const before = found.get(name)
    if (before !== undefined) {
      const first = before.origin.name
      // Two aliases of a setting in one file are an error, but variables have a precedence. The parser reports
      // duplicate keys.
      if (!isEnv && first !== key)
        wrong.push(`${location}: ${key} and ${first} are the same setting: use only one`)
      const variables = variablesOf(table[name])
      const rankOfVariable = (each: string) => variables.indexOf(each.toUpperCase())
      if (!isEnv || rankOfVariable(first) < rankOfVariable(key)) continue
    }
    const parsed = parse(name, value)
    if (parsed === undefined) {
      if (isShared(file) && (table[name].isSafeByDefault === true || isHidden(name))) continue
      wrong.push(`${location}: ${invalidValueText(name, key, value)}`)
    }
    found.set(name, { value: parsed, origin, rank })
  }
  return found
}

/** Merges files as systemd merges the environment files of a unit: the later one takes precedence, even with an empty value. */
export function valuesInAll(files: readonly SettingsFile[], wrong: string[]) {
  const found = new Map<SettingName, Found>()
  const variables = new Set<string>()
  for (const [i, file] of files.entries()) {
    const isVariable = (key: string) => file.format === 'env' && isProcessVariable(key)
    for (const { key } of file.entries) {
      const name = nameOf(file, key)
      if (name !== undefined) found.delete(name)
      else if (isVariable(key)) variables.add(key)
    }
    const own = { ...file, entries: file.entries.filter(({ key }) => !isVariable(key)) }
    for (const [name, value] of valuesIn(own, wrong, -i)) found.set(name, value)
  }
  return { found, variables: [...variables] }
}

/** An unparsable line is assumed to belong to another program if it mentions none of our variables. */
function isForeignLine(file: SettingsFile, problem: string): boolean {
  const line = file.unreadLines.get(problem)
  return (
    isShared(file) && line !== undefined && !(line.match(/\w+/g) ?? []).some(word => byVariable.has(word))
  )
}

function parse(name: SettingName, value: FileValue): unknown {
  const { form } = table[name] as Setting<unknown>
  const text = textOf(value, form)
  return text === undefined ? undefined : form.parse(text)
}

function invalidValueText(name: SettingName, key: string, value: FileValue): string {
  const { form } = table[name] as Setting<unknown>
  return `${key}: ${describe(value, form)} is not ${form.accepted}${hidesSpace(value) ? `: it ${hasNoBreakSpace}` : ''}`
}

function hidesSpace(value: FileValue): boolean {
  const texts = value.kind === 'list' ? value.items : value.kind === 'text' ? [value.text] : []
  return texts.some(text => text.includes(noBreakSpace))
}

/** The string for the form to parse, or undefined if the value has the wrong type. */
function textOf(value: FileValue, form: Form<unknown>): string | undefined {
  switch (value.kind) {
    case 'text':
      return value.text
    case 'number':
      return ['integer', 'size', 'duration'].includes(form.name) ? value.text : undefined
    case 'boolean':
      return form.name === 'boolean' ? value.text : undefined
    case 'list':
      return form.name === 'list' ? value.items.join(',') : undefined
    default:
      return undefined
  }
}

function describe(value: FileValue, form: Form<unknown>): string {
  switch (value.kind) {
    case 'text':
      return JSON.stringify(printable(value.text))
    case 'number':
    case 'boolean':
      return `the ${value.kind} ${value.text}${form.name === 'string' ? ', without quotes,' : ''}`
    case 'list':
      return 'a list'
    default:
      return value.kind === 'other' ? value.description : 'an empty value'
  }
}

function unknownText(key: string, isEnv: boolean): string {
  if (key.includes(noBreakSpace)) return `unknown setting ${printable(key, 64)}: it ${hasNoBreakSpace}`
  if (isEnv && isProcessVariable(key)) return `${key} is not a setting: set it in the node's environment`
  const known = [...(isEnv ? byVariable : byKey).keys()]
  const word = isEnv ? key.toUpperCase() : key.toLowerCase().replaceAll('-', '_')
  const suggestion = nearest(word, known)
  return `unknown setting ${printable(key, 64)}${suggestion === null ? '' : `: did you mean ${suggestion}?`}`
}

/** Warns about a file without settings, which may have been emptied by accident, and about valid values that are probably mistyped. */
export function configNotes(file: SettingsFile | null): string[] {
  if (file === null || isShared(file) || file.problems.length > 0) return []
  if (file.entries.every(({ value }) => value.kind === 'nothing'))
    return [`${file.path}: the file contains no settings`]
  return file.entries
    .filter(({ key, value }) => {
      const name = nameOf(file, key)
      return name !== undefined && hidesSpace(value) && parse(name, value) !== undefined
    })
    .map(({ key, line }) => `${locationOf(file.path, line)}: the value of ${key} ${hasNoBreakSpace}`)
}

/**
 * Warnings for lines of a shared `.env` that startup ignores: probable misspellings, and values meant for another
 * program.
 */
export function notesOn(file: SettingsFile | null): string[] {
  if (file === null || !isShared(file)) return []
  return file.entries.flatMap(({ key, value, line }) => {
    const location = locationOf(file.path, line)
    const name = byVariable.get(key)
    if (name !== undefined) {
      const setting = table[name] as Setting<unknown>
      const isLeftOut =
        setting.isSafeByDefault === true && value.kind !== 'nothing' && parse(name, value) === undefined
      return isLeftOut
        ? [`${location}: ${invalidValueText(name, key, value)}; using the default, ${fallbackText(setting)}`]
        : []
    }
    const isForeignLine = byVariable.has(key.replace(/_?[0-9]+$/, '')) || idleVariables.includes(key)
    const suggestion = isForeignLine ? null : nearest(key.toUpperCase(), [...byVariable.keys()])
    return suggestion === null ? [] : [`${location}: ${key} is not a setting: did you mean ${suggestion}?`]
  })
}
