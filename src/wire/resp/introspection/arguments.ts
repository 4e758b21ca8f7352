/**
 * Derives the arguments in COMMAND DOCS from a command's usage. redis-cli shows them as hints.
 *
 *     [a]  optional     (a)  required     a [a …]  and  [a] …  repeated
 *
 * A bar after a placeholder divides its whole group, as in `[EX seconds | KEEPTTL]`. Otherwise it joins only its neighbors, as in
 * `[AGGREGATE SUM | MIN]`.
 */

export interface Argument {
  readonly name: string
  readonly type:
    | 'key'
    | 'integer'
    | 'double'
    | 'pattern'
    | 'unix-time'
    | 'string'
    | 'pure-token'
    | 'oneof'
    | 'block'
  readonly token?: string
  readonly isOptional?: boolean
  readonly isMultiple?: boolean
  readonly children?: readonly Argument[]
}

const placeholderTypes: readonly (readonly [RegExp, Argument['type']])[] = [
  [/^((new)?key\d?|source|destination)$/, 'key'],
  [/^unix-time/, 'unix-time'],
  [/^(count|num\w+|(milli)?seconds|index|limit|length|rank|cursor|database)$/, 'integer'],
  [/^(score|longitude|latitude|radius|width|height|timeout)$/, 'double'],
  [/^pattern$/, 'pattern'],
]

type Item = Argument | '|' | '…'

export function argumentsOf(usage: string): Argument[] {
  return sequenceOf(readItems((usage.match(/[[\]()]|[^\s[\]()]+/g) ?? []).values()))
}

/** Reads up to the end of the current group. */
function readItems(words: Iterator<string>): Item[] {
  const items: Item[] = []
  for (let word = words.next().value; word !== undefined && !'])'.includes(word); word = words.next().value) {
    if (word === '[' || word === '(') addGroup(items, readItems(words), word === '[')
    else items.push(word === '|' || word === '…' ? word : leafOf(word))
  }
  return items
}

function leafOf(word: string): Argument {
  if (!/^[a-z]/.test(word)) return { name: word.toLowerCase(), type: 'pure-token', token: word }
  return { name: word, type: placeholderTypes.find(([names]) => names.test(word))?.[1] ?? 'string' }
}

function addGroup(items: Item[], inner: readonly Item[], isOptional: boolean): void {
  const isMultiple = inner.at(-1) === '…'
  const content = isMultiple ? inner.slice(0, -1) : inner
  const repeatsPrevious =
    isMultiple && JSON.stringify(items.slice(-content.length)) === JSON.stringify(content)
  if (repeatsPrevious) items.length -= content.length
  const group = blockOf(sequenceOf(content))
  items.push({
    ...group,
    isOptional: isOptional && !repeatsPrevious,
    isMultiple: isMultiple || group.isMultiple === true,
  })
}

function sequenceOf(items: readonly Item[]): Argument[] {
  const isDivided = items.some((item, i) => item === '|' && (items[i - 1] as Argument).type !== 'pure-token')
  if (isDivided) {
    const alternatives: Item[][] = [[]]
    for (const item of items) item === '|' ? alternatives.push([]) : alternatives.at(-1)!.push(item)
    return [
      parentOf(
        'oneof',
        alternatives.map(each => blockOf(sequenceOf(each))),
      ),
    ]
  }
  const sequence: Argument[] = []
  for (const [i, item] of items.entries()) {
    if (item === '|') continue
    if (item === '…') sequence.push({ ...sequence.pop()!, isMultiple: true })
    else if (items[i - 1] !== '|') sequence.push(item)
    else {
      const previous = sequence.pop()!
      sequence.push(parentOf('oneof', [...(previous.children ?? [previous]), item]))
    }
  }
  return sequence
}

/** A token that introduces a group becomes part of it. */
function blockOf(sequence: readonly Argument[]): Argument {
  const [first, ...rest] = sequence as [Argument, ...Argument[]]
  if (rest.length === 0) return first
  const isIntroduced = first.type === 'pure-token' && first.isOptional !== true
  const inner = isIntroduced ? (rest.length === 1 ? rest[0]! : parentOf('block', rest)) : null
  if (inner === null || inner.token !== undefined || inner.isOptional === true)
    return parentOf('block', sequence)
  return { ...inner, token: first.token! }
}

function parentOf(type: 'oneof' | 'block', children: readonly Argument[]): Argument {
  return { name: children.map(({ name }) => name).join('-'), type, children }
}
