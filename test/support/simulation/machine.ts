/** Replaces what the nodes learn about their machine, and their random numbers, so that every run takes the same course. */
import nodeCrypto from 'node:crypto'
import dns from 'node:dns/promises'
import fs from 'node:fs'
import { ServerResponse } from 'node:http'
import { createRequire } from 'node:module'
import { isIP } from 'node:net'
import os from 'node:os'
import vm from 'node:vm'
import { elapse, epochMs, nodesRandom, nowMs } from './world.ts'

const hourMs = 3_600_000
const memory = {
  rss: 2 ** 28,
  heapTotal: 2 ** 27,
  heapUsed: 2 ** 26,
  external: 2 ** 24,
  arrayBuffers: 2 ** 23,
}

export const isKnownHost = (name: string): boolean => isIP(name) !== 0 || name === 'localhost'

export const unknownHost = (name: string): Error =>
  Object.assign(new Error(`getaddrinfo ENOTFOUND ${name}`), { code: 'ENOTFOUND', syscall: 'getaddrinfo' })

async function lookup(name: string, options?: { readonly all?: boolean }) {
  if (!isKnownHost(name)) throw unknownHost(name)
  const found = isIP(name) === 0 ? { address: '127.0.0.1', family: 4 } : { address: name, family: isIP(name) }
  return options?.all ? [found] : found
}

function simulateRandom(): void {
  const randomBytes = (length: number) => Buffer.from(nodesRandom.bytes(length))
  const randomUUID = () =>
    randomBytes(15)
      .toString('hex')
      .replace(/(.{8})(.{4})(.{3})(.{3})/, '$1-$2-4$3-8$4-')
  const randomInt = (first: number, second?: number) =>
    second === undefined ? nodesRandom.below(first) : first + nodesRandom.below(second - first)
  Math.random = () => nodesRandom.next()
  Object.assign(crypto, {
    randomUUID,
    getRandomValues(bytes: Uint8Array) {
      bytes.set(nodesRandom.bytes(bytes.length))
      return bytes
    },
  })
  Object.assign(nodeCrypto, { randomBytes, randomInt, randomUUID })
}

/** OpenSSL issues and verifies certificates by the real clock. A node sees their dates as if the run had started an hour later. */
function shiftCertificates(): void {
  const shiftMs = epochMs - hourMs - performance.timeOrigin
  const { prototype } = nodeCrypto.X509Certificate
  for (const name of ['validFrom', 'validTo']) {
    const { get } = Object.getOwnPropertyDescriptor(prototype, name)!
    Object.defineProperty(prototype, name, {
      get() {
        return new Date(Date.parse(get!.call(this)) + shiftMs).toUTCString()
      },
    })
  }
}

/** Nodes gossip how busy they are, so the load of the real machine would change their messages and move their leaders. */
function simulateIdleProcessors(): void {
  const { readFileSync } = fs
  const files = new Map<unknown, string>([
    ['/proc/stat', 'cpu 0 0 0 0 0 0 0 0'],
    ['/proc/thread-self/stat', `1 (node) R${' 0'.repeat(14)}`],
  ])
  Object.assign(fs, {
    readFileSync: (...args: Parameters<typeof readFileSync>) => files.get(args[0]) ?? readFileSync(...args),
  })
  performance.eventLoopUtilization = () => ({ idle: nowMs(), active: 0, utilization: 0 })
}

/** `INFO` and `/metrics` would report the real process. */
function omitProcessReports(): void {
  const { resourceUsage } = process
  process.resourceUsage = () => ({ ...resourceUsage(), maxRSS: memory.rss / 1024 })
  Object.assign(createRequire(import.meta.url)('prom-client'), { collectDefaultMetrics() {} })
}

/** Node.js takes the header `Date` from the real clock. */
function omitHttpDates(): void {
  const { writeHead } = ServerResponse.prototype
  Object.assign(ServerResponse.prototype, {
    writeHead(this: ServerResponse, ...args: Parameters<typeof writeHead>) {
      this.sendDate = false
      return writeHead.apply(this, args)
    },
  })
}

/** Call it before the nodes' code is loaded. */
export function simulateMachine(): void {
  simulateRandom()
  shiftCertificates()
  simulateIdleProcessors()
  omitProcessReports()
  omitHttpDates()
  Object.assign(os, {
    hostname: () => 'simulated',
    availableParallelism: () => 2,
    totalmem: () => 16 * 2 ** 30,
    freemem: () => 8 * 2 ** 30,
    uptime: () => nowMs() / 1_000,
  })
  Object.assign(process, {
    cpuUsage: () => ({ user: 0, system: 0 }),
    memoryUsage: Object.assign(() => memory, { rss: () => memory.rss }),
    getuid: () => 0,
  })
  // Session IDs contain a hash of the program's path, which is temporary.
  process.argv[1] = 'simulated'
  Object.assign(dns, { lookup })
  // An idle node starts a full collection with this. It would end at a different point of every run.
  Object.assign(vm, { measureMemory: () => elapse(1) })
}
