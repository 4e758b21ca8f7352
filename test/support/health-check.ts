import { execFile } from 'node:child_process'
import { resolve } from 'node:path'
import { programArguments } from './program.ts'

/** Runs the container image's health check against a local address. */
export function runHealthCheck(address: string): Promise<{ code: number | null; out: string }> {
  const args = programArguments(resolve(import.meta.dirname, '../../src/health-check.ts'))
  const env = { ...process.env, PORT: address.split(':')[1]! }
  return new Promise(done => {
    const child = execFile(process.execPath, args, { env }, (_, out) => done({ code: child.exitCode, out }))
  })
}
