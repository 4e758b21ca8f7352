/** Parses `… [options] FIELDS numfields field [field …]`, the form of Redis's commands for the expiry of hash fields. */
import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, quote, toLatin1 } from '../../../base/lib/bytes.ts'
import { rejectOptions } from '../shared/errors.ts'
import { absoluteMs, expiryUnits, type TimeUnit } from '../shared/expiry.ts'
import { integerBytes, parseAmount, parseSafeInteger } from '../shared/integer.ts'

/** Redis stores the expiry of a field in 46 bits. */
const expiresAtMsMax = 2 ** 46 - 1

/** Options that exclude each other, and Redis's error for a second one. */
export type OptionGroup = readonly [words: readonly string[], conflict: string]

export interface FieldsForm {
  /** The index of the first argument that is an option or FIELDS. */
  readonly from: number
  readonly groups: readonly OptionGroup[]
  /** The number of arguments per field. */
  readonly width: 1 | 2
  /** Redis's error for an invalid `numfields`. */
  readonly invalidCount: string
}

export interface FieldArguments {
  readonly options: ReadonlySet<string>
  /** The option EX, PX, EXAT or PXAT, and the index of its amount. */
  readonly expiry: { readonly unit: TimeUnit; readonly at: number } | null
  readonly fields: readonly Bytes[]
}

const wordOf = (arg: Bytes): string => toLatin1(arg.subarray(0, 16)).toUpperCase()

/** Options may precede or follow the fields. Throws SYNTAX. */
export function parseFields(args: readonly Bytes[], form: FieldsForm): FieldArguments {
  const options = new Set<string>()
  let expiry: FieldArguments['expiry'] = null
  let fields: readonly Bytes[] | null = null
  for (let i = form.from; i < args.length; i++) {
    const word = wordOf(args[i]!)
    if (word === 'FIELDS' && fields === null) {
      const end = i + 2 + form.width * fieldCount(args[i + 1], form.invalidCount)
      if (end > args.length) rejectOptions('wrong number of arguments')
      fields = args.slice(i + 2, end)
      i = end - 1
      continue
    }
    const [words, conflict] =
      form.groups.find(([words]) => words.includes(word)) ??
      rejectOptions(`unknown argument: ${quote(args[i]!).slice(1, -1)}`)
    if (words.some(each => options.has(each))) rejectOptions(conflict)
    options.add(word)
    const unit = expiryUnits[word]
    if (unit === undefined) continue
    if (++i === args.length) rejectOptions('missing expire time')
    expiry = { unit, at: i }
  }
  return { options, expiry, fields: fields ?? rejectOptions('missing FIELDS argument') }
}

/** Like `parseFields`, with the errors of Redis 7.4, which takes at most one option and only before the fields. */
export function checkConditionalFields(args: readonly Bytes[], form: FieldsForm): void {
  try {
    parseFields(args, form)
  } catch (error) {
    const hasOption = form.groups.some(([words]) => words.includes(wordOf(args[form.from]!)))
    onlyFields(args.slice(form.from - (hasOption ? 0 : 1)), form.invalidCount)
    throw error
  }
}

/** Returns the fields of `key FIELDS numfields field [field …]`. Throws SYNTAX. */
export function onlyFields(
  args: readonly Bytes[],
  invalidCount = 'Number of fields must be a positive integer',
): readonly Bytes[] {
  if (wordOf(args[1]!) !== 'FIELDS')
    rejectOptions('Mandatory argument FIELDS is missing or not at the right position')
  if (fieldCount(args[2], invalidCount) !== args.length - 3)
    rejectOptions('The `numfields` parameter must match the number of arguments')
  return args.slice(3)
}

function fieldCount(text: Bytes | undefined, invalid: string): number {
  const count = text === undefined ? undefined : parseSafeInteger(text)
  return count === undefined || count < 1 ? rejectOptions(invalid) : count
}

/**
 * Converts a time argument to Unix milliseconds. A time that has passed becomes 0, so that the arguments in the entry
 * show that the fields are deleted. Throws NOT_INTEGER, SYNTAX, INVALID_EXPIRE.
 */
export function fieldExpiry(command: string, text: Bytes, unit: TimeUnit, wallMs: number): Bytes {
  const amount = parseAmount(text)
  if (amount < 0n) rejectOptions('invalid expire time, must be >= 0')
  const ms = absoluteMs(command, amount, unit, { wallMs })
  if (ms > expiresAtMsMax)
    throw new RoundhouseError('INVALID_EXPIRE', { command, what: `${amount} is too far ahead` })
  return integerBytes(ms <= wallMs ? 0 : ms)
}

const pxat = fromLatin1('PXAT')

/** Replaces the expiry option, if there is one, with PXAT. Throws what `parseFields` and `fieldExpiry` throw. */
export function withAbsoluteExpiry(
  command: string,
  args: readonly Bytes[],
  form: FieldsForm,
  wallMs: number,
): readonly Bytes[] {
  const { expiry } = parseFields(args, form)
  if (expiry === null) return args
  const { unit, at } = expiry
  return [
    ...args.slice(0, at - 1),
    pxat,
    fieldExpiry(command, args[at]!, unit, wallMs),
    ...args.slice(at + 1),
  ]
}
