/**
 * The file of users: a line each, `#` begins a comment.
 *
 *   alice:scrypt:15:8:1:<salt>:<hash>      log2 of N, r and p of scrypt (RFC 7914); salt and hash in base64url
 */
export interface PasswordHash {
  readonly costLog2: number
  readonly blockSize: number
  readonly parallelism: number
  readonly salt: string
  readonly hash: string
}

/** Of new passwords: 32 MiB and some 80 ms a guess. */
export const newHash = { costLog2: 15, blockSize: 8, parallelism: 1 } as const
export const userName = /^[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$/
export const userNameForm = '1 to 64 letters, digits, dots, dashes, underscores or @'

const hashForm = /^([^:]*):scrypt:(\d{1,2}):(\d{1,2}):(\d{1,2}):([\w-]{16,}):([\w-]{43})$/

export type Read<Value> =
  | { readonly ok: true; readonly value: Value }
  | { readonly ok: false; readonly mistakes: readonly string[] }

export function userLine(
  name: string,
  { costLog2, blockSize, parallelism, salt, hash }: PasswordHash,
): string {
  return [name, 'scrypt', costLog2, blockSize, parallelism, salt, hash].join(':')
}

export function readUsers(text: string): Read<ReadonlyMap<string, PasswordHash>> {
  const users = new Map<string, PasswordHash>()
  const mistakes: string[] = []
  for (const [i, line] of text.split(/\r?\n/).entries()) {
    if (line.trim() === '' || line.startsWith('#')) continue
    const found = hashForm.exec(line.trim())
    const [, name = '', ...rest] = found ?? []
    const [costLog2, blockSize, parallelism] = rest.slice(0, 3).map(Number)
    // Beyond these a login would take seconds, or more memory than is lent to it.
    const isDear = !(
      costLog2! >= 14 &&
      costLog2! <= 17 &&
      blockSize === 8 &&
      parallelism! >= 1 &&
      parallelism! <= 4
    )
    if (found === null || !userName.test(name) || isDear)
      // What stands there may be a password: the line is named, not shown.
      mistakes.push(`line ${i + 1} is no user: \`roundhouse user add NAME\` writes them`)
    else if (users.has(name)) mistakes.push(`line ${i + 1}: ${name} is there twice`)
    else {
      const [salt, hash] = rest.slice(3) as [string, string]
      users.set(name, { costLog2: costLog2!, blockSize: blockSize!, parallelism: parallelism!, salt, hash })
    }
  }
  if (users.size === 0 && mistakes.length === 0) mistakes.push('it has no users')
  return mistakes.length === 0 ? { ok: true, value: users } : { ok: false, mistakes }
}
