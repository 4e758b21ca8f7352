import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { resolve } from 'node:path'
import type { RedisTarget, Seen } from './target.ts'

/**
 * The test cases of resp-compatibility (MIT): commands and their expected replies. They are not in this repository, and
 * nothing runs without them.
 */
export interface RedisCase {
  readonly name: string
  readonly command: readonly string[]
  readonly result: readonly Seen[]
  readonly since: string
  /** `cluster` means that all keys are in one slot. A case without a tag applies to both modes. */
  readonly tags?: 'cluster' | 'standalone'
  readonly sort_result?: boolean
  readonly float_result?: boolean
  readonly command_binary?: boolean
}

/** Across slots, these commands need the transaction coordinator of a node. */
export const inOneSlot = ['COPY', 'LMOVE', 'MSETNX', 'RENAME', 'RENAMENX', 'RPOPLPUSH', 'SMOVE']

const root = resolve(import.meta.dirname, '../../../..')
const reference = resolve(root, process.env.ROUNDHOUSE_REFERENCE ?? '../shared/reference')
const path = resolve(reference, 'redis/cases.json')

/** Returns null if the file is missing. */
export function redisCases(mode: 'cluster' | 'standalone'): RedisCase[] | null {
  if (!existsSync(path)) return null
  const all = JSON.parse(readFileSync(path, 'utf8')) as RedisCase[]
  return all.filter(({ tags }) => tags === undefined || tags === mode)
}

/** Throws if a reply differs from the expected one. The database must be empty. */
export async function runCase(target: RedisTarget, { command, result, ...rules }: RedisCase): Promise<void> {
  for (const [i, line] of command.entries()) {
    const words = wordsOf(line, rules.command_binary === true)
    const reply = await target.call(words)
    const comparable = (response: Seen) =>
      JSON.stringify(rules.sort_result ? sorted(response) : rules.float_result ? rounded(response) : response)
    assert.equal(comparable(reply), comparable(result[i]!), line)
  }
}

/** Splits a line as redis-cli does. Handles quotes, and `\x00` escapes in double quotes or in a binary case. */
export function wordsOf(line: string, isBinary = false): string[] {
  const words = line.match(/"(?:\\.|[^"\\])*"|'[^']*'|\S+/g) ?? []
  return words.map(word => {
    if (word.startsWith("'")) return word.slice(1, -1)
    const isQuoted = word.startsWith('"')
    const text = isQuoted ? word.slice(1, -1) : word
    return isQuoted || isBinary ? text.replace(/\\(x[0-9a-f]{2}|.)/gi, (_, code) => unescaped(code)) : text
  })
}

const escapes: Readonly<Record<string, string>> = { n: '\n', r: '\r', t: '\t', a: '\x07', b: '\b' }

function unescaped(code: string): string {
  if (code.length === 3) return String.fromCharCode(Number.parseInt(code.slice(1), 16))
  return escapes[code] ?? code
}

function sorted(response: Seen): Seen {
  return Array.isArray(response) ? response.map(sorted).sort() : response
}

function rounded(response: Seen): Seen {
  if (Array.isArray(response)) return response.map(rounded)
  return typeof response === 'string' && /^-?\d+\.\d+$/.test(response)
    ? Number(response).toFixed(4)
    : response
}
