import { randomBytes, scryptSync } from 'node:crypto'
import { existsSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs'
import { newHash, readUsers, userLine, userName, userNameForm } from '../../auth/rules/users.ts'
import { exitCodes, interrupted, type Shell, type Subcommand, UsageError } from '../core/shell.ts'

const passwordBytesMax = 1_024

export const userAddSubcommand: Subcommand = {
  path: ['user', 'add'],
  summary: 'Add a user to a users file, or change a password',
  group: 'node',
  positionals: [{ name: 'NAME', kind: 'required', describe: userNameForm }],
  options: {
    file: {
      kind: 'text',
      describe: 'Path of the users file [USERS_FILE]',
      isFile: true,
      elsewhere: ['users-file'],
    },
  },
  examples: [
    ['user add alice --file users', 'prompts for the password; replaces it if the user exists'],
    ['user add app --file users < secret', 'reads the password from the first line of standard input'],
  ],
  notes: 'Nodes started with --users-file pick up the change within seconds.',
  async run(input, shell) {
    const name = input.positionals[0]!
    const path = String(input.options.file ?? shell.env.USERS_FILE ?? '')
    if (!userName.test(name)) throw new UsageError([`NAME: ${JSON.stringify(name)} is not ${userNameForm}`])
    if (path === '') throw new UsageError(['--file is missing: name the users file, or set USERS_FILE'])
    const before = existsSync(path) ? readFileSync(path, 'utf8') : ''
    const known = readUsers(before)
    if (before.trim() !== '' && !known.ok)
      throw new UsageError(known.problems.map(each => `${path}: ${each}`))
    const password = await passwordFrom(shell)
    if (password === '') throw new UsageError(['the password is empty'])
    if (Buffer.byteLength(password) > passwordBytesMax)
      throw new UsageError([`the password is longer than ${passwordBytesMax} bytes`])
    const lines = before.split(/\r?\n/).filter(line => line !== '' && !line.trim().startsWith(`${name}:`))
    const text = `${[...lines, lineFor(name, password)].join('\n')}\n`
    // Nodes may read the file at any time, so it is replaced atomically.
    const mode = existsSync(path) ? statSync(path).mode & 0o777 : 0o600
    writeFileSync(`${path}.new`, text, { mode })
    renameSync(`${path}.new`, path)
    shell.stdout.write(`saved user ${name} in ${path}\n`)
    return exitCodes.done
  },
}

export function lineFor(name: string, password: string): string {
  const salt = randomBytes(16)
  const { costLog2, blockSize: r, parallelism: p } = newHash
  const N = 2 ** costLog2
  const hash = scryptSync(password, salt, 32, { N, r, p, maxmem: 256 * N * r })
  return userLine(name, { ...newHash, salt: salt.toString('base64url'), hash: hash.toString('base64url') })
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
    stream.on('data', take).on('end', end).on('error', reject)
  })
}
