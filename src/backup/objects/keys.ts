/** The file of `--backup-key-file`: one key per line. The first encrypts, and all decrypt. */
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { RoundhouseError } from '../../base/errors.ts'
import { textOf } from '../../base/lib/saved-text.ts'

export interface Key {
  readonly secret: Buffer
  /** Names the key in objects and messages, as 16 hexadecimal digits. */
  readonly id: string
}

export interface Keys {
  /** Null if new objects are not encrypted. */
  readonly current: Key | null
  readonly all: readonly Key[]
  /** Anyone with access to the storage can write an object that is not encrypted, so a key file must allow those. */
  readonly readsUnencrypted: boolean
}

export const noKeys: Keys = { current: null, all: [], readsUnencrypted: true }
/** The line that stands for no key. */
export const unencrypted = 'unencrypted'

const keyOf = (secret: Buffer): Key => ({
  secret,
  id: createHash('sha256').update('roundhouse backup key').update(secret).digest('hex').slice(0, 16),
})

/** Throws an Error whose message is meant to follow "FILE: ". It never quotes a line. */
export function parseKeys(bytes: Uint8Array): Keys {
  const advice = '"openssl rand -hex 32" creates one'
  const listed = textOf(bytes)
    .split('\n')
    .flatMap((whole, i): (Key | null)[] => {
      const line = whole.replace(/#.*/s, '').trim()
      if (line === '') return []
      if (line.toLowerCase() === unencrypted) return [null]
      if (/^[0-9a-f]{64}$/i.test(line)) return [keyOf(Buffer.from(line, 'hex'))]
      if (/^[a-z0-9+/]{43}=$/i.test(line)) return [keyOf(Buffer.from(line, 'base64'))]
      throw new Error(`line ${i + 1} is not a key of 32 bytes in hexadecimal or Base64; ${advice}`)
    })
  const all = listed.filter(key => key !== null)
  if (all.length === 0) throw new Error(`it has no key; ${advice}`)
  return { current: listed[0]!, all, readsUnencrypted: listed.includes(null) }
}

/** Returns `noKeys` for an empty path. Throws CONFIG. */
export function readKeys(path: string): Keys {
  try {
    return path === '' ? noKeys : parseKeys(readFileSync(path))
  } catch (error) {
    throw new RoundhouseError('CONFIG', {
      mistakes: [`backup key file ${path}: ${(error as Error).message}`],
    })
  }
}

/** The IDs of the file's lines, starting with the first. That of `unencrypted` is empty. */
export function keyIdsOf({ current, all, readsUnencrypted }: Keys): string[] {
  return [...new Set([current?.id ?? '', ...all.map(({ id }) => id), ...(readsUnencrypted ? [''] : [])])]
}

/** Keys that encrypt each object with the line that `chosenId` names at that time, or with the first if there is no such line. */
export function withChosenKey(keys: Keys, chosenId: () => string | null): Keys {
  return {
    ...keys,
    get current() {
      const id = chosenId()
      return id === '' && keys.readsUnencrypted ? null : (keys.all.find(key => key.id === id) ?? keys.current)
    },
  }
}
