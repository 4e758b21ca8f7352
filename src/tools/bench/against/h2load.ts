/**
 * Runs h2load (nghttp2), which repeats one request on one connection and one thread. It speaks HTTP/2 but not gRPC and
 * counts a rejected call as a success, so the caller must also check the server's counters.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { grpcFrame } from '../../../base/net/grpc/frame.ts'
import { cpuOf, OwnProcess } from '../own-process.ts'

export interface H2loadCommand {
  readonly binary: string
  /** The host:port of a plaintext HTTP/2 server. */
  readonly address: string
  /** /package.Service/Method */
  readonly path: string
  readonly message: Uint8Array
  readonly inFlight: number
  readonly warmUpMs: number
  readonly durationMs: number
  /** The directory for the request body file. */
  readonly directory: string
}

export interface H2loadResult {
  readonly requestsPerSecond: number
  /** Number of 2xx responses in the measurement window. */
  readonly succeeded: number
  readonly failed: number
  readonly meanMs: number
}

const cpuEveryMs = 100

export function h2loadArguments(command: H2loadCommand, bodyPath: string): string[] {
  const { address, path, inFlight, warmUpMs, durationMs } = command
  return [
    ...[
      '-D',
      `${durationMs}ms`,
      '--warm-up-time',
      `${warmUpMs}ms`,
      '-c',
      '1',
      '-t',
      '1',
      '-m',
      String(inFlight),
    ],
    ...['-d', bodyPath, '-H', 'content-type: application/grpc', '-H', 'te: trailers'],
    `http://${address}${path}`,
  ]
}

export async function h2load(
  command: H2loadCommand,
  signal: AbortSignal,
): Promise<H2loadResult & { readonly cpuS: number | null }> {
  const body = join(command.directory, 'body')
  writeFileSync(body, grpcFrame(command.message))
  const load = new OwnProcess({
    name: 'h2load',
    directory: command.directory,
    isSupervised: false,
    command: [command.binary, ...h2loadArguments(command, body)],
    env: { PATH: process.env.PATH ?? '' },
  })
  let cpuS: number | null = null
  // A process's CPU time can be read only while it is running.
  const timer = setInterval(() => {
    if (load.isRunning) cpuS = cpuOf(load.pid) ?? cpuS
  }, cpuEveryMs)
  const stop = () => void load.kill()
  signal.addEventListener('abort', stop, { once: true })
  try {
    await load.ended
  } finally {
    clearInterval(timer)
    signal.removeEventListener('abort', stop)
  }
  signal.throwIfAborted()
  const result = parseH2loadOutput(load.output)
  if (result === null) throw new Error(`cannot parse the output of h2load:\n${load.lastLines()}`)
  return { ...result, cpuS }
}

/** Parses h2load's final summary. Returns null if the output has none. */
export function parseH2loadOutput(output: string): H2loadResult | null {
  const rate = /^finished in .*?, ([\d.]+) req\/s/m.exec(output)
  const requests = /(\d+) succeeded, (\d+) failed, (\d+) errored, (\d+) timeout/.exec(output)
  const time = /^time for request: +\S+ +\S+ +([\d.]+)(us|ms|s) /m.exec(output)
  if (rate === null || requests === null) return null
  return {
    requestsPerSecond: Number(rate[1]),
    succeeded: Number(requests[1]),
    // Requests still in flight at the end are not failures, and neither of these counts includes them.
    failed: Number(requests[3]) + Number(requests[4]),
    meanMs: time === null ? 0 : Number(time[1]) * { us: 1e-3, ms: 1, s: 1e3 }[time[2] as 'us' | 'ms' | 's'],
  }
}
