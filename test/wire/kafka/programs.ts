/** Runs the Kafka clients that are separate programs. `.ci/install` installs them. */
import { execFile } from 'node:child_process'

export const debianPython = '/usr/bin/python3'

/** Returns the standard output. Rejects with the standard error if the program fails or takes three minutes. */
export function run(program: string, args: readonly string[], input = ''): Promise<string> {
  return new Promise((resolve, reject) => {
    const child = execFile(program, args, { timeout: 180_000, killSignal: 'SIGKILL' }, (error, stdout) =>
      error === null ? resolve(stdout) : reject(error),
    )
    child.stdin!.on('error', () => {}).end(input)
  })
}

/** Returns the reason to skip a test, or false if the command succeeds. */
export function missing(program: string, ...args: string[]): Promise<string | false> {
  return run(program, args).then(
    () => false,
    () => `not installed: ${program} ${args.join(' ')}`,
  )
}
