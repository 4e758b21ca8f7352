import { randomBytes, scryptSync } from 'node:crypto'
import { existsSync, readFileSync } from 'node:fs'
import { replaceFile } from '../../../base/lib/replace-file.ts'
import { systemReason } from '../../../base/lib/system-reason.ts'
import {
  newHash,
  type PasswordHash,
  readUsers,
  userLine,
  userName,
  userNameForm,
} from '../../../wire/auth/rules/users.ts'
import { exitCodes, type Input, interrupted, type Shell, type Subcommand, UsageError } from '../core/shell.ts'

const passwordBytesMax = 1_024

const nameArgument = { name: 'NAME', kind: 'required', describe: userNameForm } as const
const fileOption = {
  kind: 'text',
  describe: 'Path of the users file [USERS_FILE]',
  isFile: true,
  elsewhere: ['users-file'],
} as const

const userAddSubcommand: Subcommand = {
  path: ['user', 'add'],
  summary: 'Add a user to a users file, or change a password',
  group: 'node',
  positionals: [nameArgument],
  options: {
    file: fileOption,
    'keep-old': {
      kind: 'boolean',
      describe: 'Keep the current password valid too, until `user discard-old`',
    },
  },
  examples: [
    ['user add alice --file users', 'prompts for the password; replaces it if the user exists'],
    ['user add app --file users < secret', 'reads the password from the first line of standard input'],
    ['user add app --file users --keep-old', 'starts a rotation: both passwords log in'],
  ],
  notes:
    'Nodes started with --users-file pick up the change within seconds, and close the connections that logged in with a replaced password.',
  async run(input, shell) {
    const { name, path, hashes, save } = openUser(input, shell)
    const keepsOld = input.options['keep-old'] === true
    if (keepsOld && hashes.length === 0)
      throw new UsageError([`--keep-old: ${path} has no user ${name}, so there is no password to keep`])
    const password = await passwordFrom(shell)
    if (password === '') throw new UsageError(['the password is empty'])
    if (Buffer.byteLength(password) > passwordBytesMax)
      throw new UsageError([`the password is longer than ${passwordBytesMax} bytes`])
    // A new salt would close the connections that logged in with this password.
    const same = hashes.find(each => hashOf(password, each).hash === each.hash)
    const kept = keepsOld ? hashes.filter(each => each !== same) : []
    if (kept.length > 1)
      throw new UsageError([
        `${name} already has two passwords: finish that rotation with \`roundhouse user discard-old ${name}\``,
      ])
    save([...kept, same ?? hashOf(password)])
    shell.stdout.write(
      `saved user ${name} in ${path}${kept.length > 0 ? ', with the old password too' : ''}\n`,
    )
    return exitCodes.done
  },
}

const userDiscardOldSubcommand: Subcommand = {
  path: ['user', 'discard-old'],
  summary: 'Remove the older of a user’s two passwords from a users file',
  group: 'node',
  positionals: [nameArgument],
  options: { file: fileOption },
  examples: [['user discard-old app --file users', 'finishes a rotation']],
  notes: 'Nodes close the connections that logged in with it. `user list` shows whether there are any.',
  async run(input, shell) {
    const { name, path, hashes, save } = openUser(input, shell)
    if (hashes.length === 0) throw new UsageError([`${path} has no user ${name}`])
    if (hashes.length > 1) save(hashes.slice(-1))
    const what = hashes.length > 1 ? `discarded the old password of ${name}` : `${name} has no old password`
    shell.stdout.write(`${what} in ${path}\n`)
    return exitCodes.done
  },
}

export const userFileSubcommands = [userAddSubcommand, userDiscardOldSubcommand]

/** Returns a user's passwords, oldest first, and a function that replaces them. */
function openUser(input: Input, shell: Shell) {
  const name = input.positionals[0]!
  const path = String(input.options.file ?? shell.env.USERS_FILE ?? '')
  if (!userName.test(name)) throw new UsageError([`NAME: ${JSON.stringify(name)} is not ${userNameForm}`])
  if (path === '') throw new UsageError(['--file is missing: name the users file, or set USERS_FILE'])
  const before = existsSync(path) ? readFileSync(path, 'utf8') : ''
  const known = readUsers(before)
  if (before.trim() !== '' && !known.ok) throw new UsageError(known.problems.map(each => `${path}: ${each}`))
  const save = (hashes: readonly PasswordHash[]) => {
    const others = before.split(/\r?\n/).filter(line => line !== '' && !line.trim().startsWith(`${name}:`))
    const text = `${[...others, ...hashes.map(hash => userLine(name, hash))].join('\n')}\n`
    try {
      replaceFile(path, text)
    } catch (error) {
      throw new UsageError([`${path} cannot be written (${systemReason(error)}): run this as its owner`])
    }
  }
  return { name, path, hashes: (known.ok ? known.value.get(name) : undefined) ?? [], save }
}

function hashOf(
  password: string,
  parameters: Omit<PasswordHash, 'hash'> = { ...newHash, salt: randomBytes(16).toString('base64url') },
): PasswordHash {
  const { costLog2, blockSize: r, parallelism: p, salt } = parameters
  const N = 2 ** costLog2
  const hash = scryptSync(password, Buffer.from(salt, 'base64url'), 32, { N, r, p, maxmem: 256 * N * r })
  return { ...parameters, hash: hash.toString('base64url') }
}

export function lineFor(name: string, password: string): string {
  return userLine(name, hashOf(password))
}

/** Reads the first line of stdin. A terminal does not echo it. */
async function passwordFrom({ stdin, stderr, signal }: Shell): Promise<string> {
  const stream = stdin.stream as (NodeJS.ReadableStream & { setRawMode?: (isRaw: boolean) => void }) | null
  if (stream === null) throw new UsageError(['there is no standard input to read the password from'])
  if (stdin.isTerminal) stderr.write('Password: ')
  const setRaw = (isRaw: boolean) => stdin.isTerminal && stream.setRawMode?.(isRaw)
  setRaw(true)
  try {
    return await lineOf(stream, signal)
  } finally {
    setRaw(false)
    stream.pause()
    if (stdin.isTerminal) stderr.write('\n')
  }
}

function lineOf(stream: NodeJS.ReadableStream, signal: AbortSignal): Promise<string> {
  return new Promise((resolve, reject) => {
    let typed = Buffer.alloc(0)
    const settle = (run: () => void) => {
      stream.off('data', take).off('end', end).off('error', reject)
      run()
    }
    const end = () => settle(() => resolve(typed.toString().replace(/\r$/, '')))
    const take = (chunk: Buffer | string) => {
      for (const byte of Buffer.from(chunk as string)) {
        // In raw mode, Ctrl-C, Ctrl-D and backspace arrive as bytes and must be handled here.
        if (byte === 3) return settle(() => reject(interrupted(signal)))
        if (byte === 10 || byte === 13 || byte === 4) return end()
        if (byte === 8 || byte === 127) typed = Buffer.from([...typed.toString()].slice(0, -1).join(''))
        else typed = Buffer.concat([typed, Buffer.of(byte)])
      }
    }
    signal.addEventListener('abort', () => reject(interrupted(signal)), { once: true })
    if (signal.aborted) reject(interrupted(signal))
    stream.on('data', take).on('end', end).on('error', reject)
  })
}
