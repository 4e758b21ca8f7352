/** Replaces what the nodes learn about their machine, and their random numbers, so that every run takes the same course. */
import nodeCrypto from 'node:crypto'
import dns from 'node:dns/promises'
import os from 'node:os'
import vm from 'node:vm'
import { elapse, nodesRandom, nowMs } from './world.ts'

/** Call it before the nodes' code is loaded. */
export function simulateMachine(): void {
  const randomBytes = (length: number) => Buffer.from(nodesRandom.bytes(length))
  Math.random = () => nodesRandom.next()
  Object.assign(crypto, {
    getRandomValues(bytes: Uint8Array) {
      bytes.set(nodesRandom.bytes(bytes.length))
      return bytes
    },
  })
  Object.assign(nodeCrypto, { randomBytes })
  Object.assign(os, {
    hostname: () => 'meter',
    availableParallelism: () => 2,
    totalmem: () => 16 * 2 ** 30,
    uptime: () => nowMs() / 1_000,
  })
  Object.assign(process, { cpuUsage: () => ({ user: 0, system: 0 }), getuid: () => 0 })
  // Session IDs contain a hash of the program's path, which is temporary.
  process.argv[1] = 'meter'
  Object.assign(dns, {
    lookup: async (address: string, options?: { readonly all?: boolean }) =>
      options?.all ? [{ address, family: 4 }] : { address, family: 4 },
  })
  // An idle node starts a full collection with this. It would end at a different point of every run.
  Object.assign(vm, { measureMemory: () => elapse(1) })
}
