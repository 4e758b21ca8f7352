/**
 * The users file has one line per password. During a rotation a user has two, and the earlier line is the old password.
 * Lines that start with `#` are comments.
 *
 *   alice:scrypt:15:8:1:<salt>:<hash>      scrypt's log2(N), r and p (RFC 7914); salt and hash in base64url
 */
export interface PasswordHash {
  readonly costLog2: number
  readonly blockSize: number
  readonly parallelism: number
  readonly salt: string
  readonly hash: string
}

/** The passwords of each user, oldest first. */
export type Users = ReadonlyMap<string, readonly PasswordHash[]>

const passwordsMax = 2

/** Parameters for new passwords: 32 MiB and about 80 ms per attempt. */
export const newHash = { costLog2: 15, blockSize: 8, parallelism: 1 } as const
export const userName = /^[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$/
export const userNameForm = '1 to 64 letters, digits, dots, dashes, underscores or @'

const hashForm = /^([^:]*):scrypt:(\d{1,2}):(\d{1,2}):(\d{1,2}):([\w-]{16,}):([\w-]{43})$/

export type Read<Value> =
  | { readonly ok: true; readonly value: Value }
  | { readonly ok: false; readonly problems: readonly string[] }

export function userLine(
  name: string,
  { costLog2, blockSize, parallelism, salt, hash }: PasswordHash,
): string {
  return [name, 'scrypt', costLog2, blockSize, parallelism, salt, hash].join(':')
}

export function readUsers(text: string): Read<Users> {
  const users = new Map<string, readonly PasswordHash[]>()
  const problems: string[] = []
  for (const [i, untrimmed] of text.split(/\r?\n/).entries()) {
    const line = untrimmed.trim()
    if (line === '' || line.startsWith('#')) continue
    const [name, hash] = userOf(line) ?? []
    if (name === undefined || hash === undefined) {
      // The line may contain a password, so the message does not quote it.
      problems.push(`line ${i + 1}: invalid user entry; create entries with \`roundhouse user add NAME\``)
      continue
    }
    const earlier = users.get(name) ?? []
    if (earlier.some(each => userLine(name, each) === userLine(name, hash))) continue
    if (earlier.length < passwordsMax) users.set(name, [...earlier, hash])
    else problems.push(`line ${i + 1}: ${name} already has ${passwordsMax} passwords on earlier lines`)
  }
  // An empty file is more likely a failed write than a decision. A comment shows that it is deliberate.
  if (text.trim() === '')
    problems.push('the file has no users; if that is intended, leave a comment line (#) in it')
  return problems.length === 0 ? { ok: true, value: users } : { ok: false, problems }
}

/**
 * What an invalid users file leaves of `old`: the passwords that it still has, and all passwords of a user whom an invalid line
 * names, so that a typo locks no user out. A file that names none of the users is probably the wrong one, and revokes nothing.
 */
export function remainingUsers(old: Users, text: string): Users {
  const lines = new Set(text.split('\n').map(line => line.trim()))
  const entries = [...lines].filter(line => !line.startsWith('#')).map(line => ({ line, user: userOf(line) }))
  const invalid = entries.flatMap(({ line, user }) => (user === null ? line : [])).join('\n')
  const named = namesIn(invalid)
  const remaining = new Map<string, readonly PasswordHash[]>()
  for (const [name, hashes] of old) {
    // A missing line break joins a name to the hash before it.
    const isDamaged = named.has(name) || invalid.includes(`${name}:scrypt:`)
    const kept = isDamaged ? hashes : hashes.filter(hash => lines.has(userLine(name, hash)))
    if (kept.length > 0) remaining.set(name, kept)
  }
  return remaining.size > 0 || entries.some(({ user }) => old.has(user?.[0] ?? '')) ? remaining : old
}

/** The words of a text that can be the names of users or roles. */
export const namesIn = (text: string): ReadonlySet<string> => new Set(text.split(/[^\w.@-]+/))

function userOf(line: string): [string, PasswordHash] | null {
  const found = hashForm.exec(line)
  if (found === null || !userName.test(found[1]!)) return null
  const [costLog2, blockSize, parallelism] = found.slice(2, 5).map(Number) as [number, number, number]
  // Larger parameters would make a login take seconds or too much memory.
  if (costLog2 < 14 || costLog2 > 17 || blockSize !== 8 || parallelism < 1 || parallelism > 4) return null
  return [found[1]!, { costLog2, blockSize, parallelism, salt: found[5]!, hash: found[6]! }]
}
