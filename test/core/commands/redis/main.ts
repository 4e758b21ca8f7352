/**
 * `npm run compare-redis` sends random calls on random types to a real redis-server and to a Roundhouse state machine.
 * If the replies differ, it prints the shortest failing sequence that it finds and exits with status 1.
 */

import { writeFileSync } from 'node:fs'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { parseCommandLine, usage } from '../../../command-line.ts'
import { packedLimitsOf, setPackedLimits } from '../../keyspace/packed-limits.ts'
import { scriptDifferences } from '../scripts/compare.ts'
import { inOneSlot } from './cases.ts'
import { differs, transcriptPath } from './compare.ts'
import { randomCall } from './random-calls.ts'
import { RealRedis, RedisConnection } from './real-redis.ts'
import { PureRedis } from './target.ts'

const help = `Usage: npm run compare-redis -- [--calls N] [--seed S] [--only NAME[,NAME]] [--port PORT]

  --calls N      so many (100000), in sequences of 100
  --seed S       everything is drawn from it (default: the time)
  --only NAME    sequences that have one of these commands in every other place
  --write        writes what redis-server answers into transcript.txt, which npm test compares us with where there is none
  --slots        keys are in several slots, and our side has 64 shards
  --port PORT    our side is what listens there on 127.0.0.1, in place of a machine in memory; its keys are deleted
  --server NAME  the program to compare with (redis-server-7.4, which .ci/install takes from conda-forge)

HGETDEL, HGETEX, HSETEX and the counters of stream groups follow Redis 8, and are compared only with that. The lag still
differs where ENTRIESREAD or ENTRIESADDED makes Redis report one below 0 or above the stream's length.`

const values = parseCommandLine(help, {
  calls: { type: 'string', default: '100000' },
  seed: { type: 'string' },
  only: { type: 'string' },
  port: { type: 'string' },
  server: { type: 'string', default: 'redis-server-7.4' },
  slots: { type: 'boolean', default: false },
  write: { type: 'boolean', default: false },
})

const sequenceCalls = 100
const differencesMax = 10

/** The call sets the counters of a stream, or has an option after its fields. */
const needsRedis8 = (call: readonly string[]) =>
  call.some(word => /^ENTRIES(READ|ADDED)$/.test(word)) ||
  (call.includes('FIELDS') && /^(NX|XX|GT|LT)$/.test(call.at(-1)!))

/** Scripts that use what docs/reference/redis.md lists as different, or an integer of over 8 bytes, which C leaves undefined. */
const differsOnPurpose = (call: readonly string[]) =>
  /'blpop'|return os |redis\.log\(9/.test(call[1] ?? '') ||
  (/struct/.test(call[1] ?? '') && /[iI](9|\d\d)/.test(call[3] ?? ''))

async function main(): Promise<number> {
  const seed = Number(values.seed ?? Date.now() % 2 ** 32)
  const calls = Number(values.calls)
  if (![seed, calls, Number(values.port ?? 1)].every(each => Number.isSafeInteger(each) && each >= 0))
    usage('--calls, --seed and --port: accepted are whole numbers')
  const server = await RealRedis.run(values.server)
  if (server === null) {
    console.log(`${values.server} is not installed: run .ci/install, or name another program with --server`)
    return 1
  }
  const real = await RedisConnection.open(server.port)
  const connection = values.port === undefined ? null : await RedisConnection.open(Number(values.port))
  const only = values.only?.toUpperCase().split(',')
  const served = new Set(((await real.call(['COMMAND', 'LIST'])) as string[]).map(name => name.toUpperCase()))
  const isRedis = (name: string) => commands.get(name)?.redis !== undefined
  const lacking = [...commands.keys()].filter(name => isRedis(name) && !served.has(name))
  if (lacking.length > 0)
    console.log(`not compared, because this redis-server lacks them: ${lacking.join(' ')}`)
  if (only?.every(name => !served.has(name))) {
    real.close()
    connection?.close()
    await server.stop()
    return 1
  }
  const isKnown = (name: string) =>
    isRedis(name) && served.has(name) && !(values.slots && inOneSlot.includes(name))
  const next = (isWanted: (name: string) => boolean) => {
    let call = randomCall(random, isWanted)
    while (!served.has('HGETEX') && needsRedis8(call)) call = randomCall(random, isKnown)
    return values.slots ? call.map(word => word.replace('{k}', '')) : call
  }
  const isWanted = (name: string) => isKnown(name) && (only?.includes(name) ?? true)
  const random = new Prng(seed)
  const seen = new Set<string>()
  let run = 0
  try {
    if (values.write) return await writeTranscript()
    for (; run < calls && seen.size < differencesMax; run += sequenceCalls) {
      // Only the machine in memory has these limits.
      setPackedLimits(packedLimitsOf(run / sequenceCalls))
      const sequence = Array.from({ length: sequenceCalls }, (_, i) => next(i % 2 === 0 ? isKnown : isWanted))
      const found = await firstDifference(sequence)
      if (found === null) continue
      const name = sequence[found.at]![0]!
      if (seen.has(name)) continue
      seen.add(name)
      console.log(`\n${await shortened(sequence.slice(0, found.at + 1))}`)
    }
    if (only?.includes('EVAL') ?? true) {
      const differences = await scriptDifferences(real, random, Math.ceil(calls / 10), differsOnPurpose)
      for (const difference of differences.slice(0, differencesMax)) console.log(`\n${difference}`)
      if (differences.length > 0) seen.add('EVAL')
    }
  } finally {
    real.close()
    connection?.close()
    await server.stop()
  }
  console.log(`${run} calls, ${seen.size} commands differ; seed ${seed}`)
  return seen.size === 0 ? 0 : 1

  async function writeTranscript(): Promise<number> {
    const lines = [String(Date.now())]
    for (; run < calls; run += sequenceCalls) {
      await real.call(['FLUSHALL'])
      lines.push('')
      for (let i = 0; i < sequenceCalls; i++) {
        const call = next(isKnown)
        lines.push(JSON.stringify([call, await real.call(call)]))
        // SPOP is random, so the remaining members differ between the two sides.
        if (call[0] === 'SPOP')
          lines.push(JSON.stringify([['DEL', call[1]], await real.call(['DEL', call[1]!])]))
      }
    }
    writeFileSync(transcriptPath, `${lines.join('\n')}\n`)
    return 0
  }

  async function firstDifference(
    sequence: readonly (readonly string[])[],
  ): Promise<{ at: number; text: string } | null> {
    await real.call(['FLUSHALL'])
    await connection?.call(['FLUSHALL'])
    const pure = new PureRedis(values.slots ? 64 : 1)
    const theirs = sequence.map(call => {
      const reply = real.call(call)
      if (call[0] === 'SPOP') void real.call(['DEL', call[1]!])
      return reply
    })
    for (const [at, call] of sequence.entries()) {
      pure.nowMs = Date.now()
      const [ours, redis] = [await (connection ?? pure).call(call), await theirs[at]!]
      // SPOP is random, so the remaining members differ between the two sides.
      if (call[0] === 'SPOP') await (connection ?? pure).call(['DEL', call[1]!])
      if (differs(call, ours, redis))
        return { at, text: `  ours   ${JSON.stringify(ours)}\n  Redis  ${JSON.stringify(redis)}` }
    }
    return null
  }

  /** Removes the calls that are not needed to reproduce the difference. */
  async function shortened(sequence: (readonly string[])[]): Promise<string> {
    let retained = sequence
    for (let i = retained.length - 2; i >= 0; i--) {
      const fewer = retained.filter((_, at) => at !== i)
      const found = await firstDifference(fewer)
      if (found !== null && fewer[found.at]![0] === retained.at(-1)![0]) {
        retained = fewer.slice(0, found.at + 1)
        i = Math.min(i, retained.length - 1)
      }
    }
    const found = await firstDifference(retained)
    const lines = retained.map(
      call => `  ${call.map(word => (/^[\w{}.+(:[-]+$/.test(word) ? word : JSON.stringify(word))).join(' ')}`,
    )
    return [...lines, found?.text ?? '  (it comes and goes)'].join('\n')
  }
}

process.exitCode = await main()
