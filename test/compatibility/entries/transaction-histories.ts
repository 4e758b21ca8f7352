/** Histories of transactions, scripts and effects, named like those in key-histories.ts. */
import assert from 'node:assert/strict'
import { ByteReader } from '../../../src/base/lib/byte-reader.ts'
import { ByteWriter } from '../../../src/base/lib/byte-writer.ts'
import { fromUtf8, toLatin1 } from '../../../src/base/lib/bytes.ts'
import { entriesOf } from '../../../src/core/commands/effects/entry.ts'
import { encodeEnvelope } from '../../../src/core/commands/machine/envelope.ts'
import { verifyEnvelope } from '../../../src/core/commands/machine/machine.ts'
import { requestArgs } from '../../../src/core/commands/scripts/request.ts'
import { finish, prepare } from '../../../src/core/commands/transactions/commands.ts'
import {
  encodeFinish,
  encodePrepare,
  readResponse,
} from '../../../src/core/commands/transactions/messages.ts'
import { sessionId } from '../../core/commands/shard.ts'
import { sessionOf } from './key-histories.ts'
import { type History, type Log, words } from './log.ts'

/** Prepares a piece of a transaction across shards, and returns the function that commits it. */
function preparePiece(log: Log, text: string, timeMs = log.nowMs, isStepwise = false): () => void {
  const id = toLatin1(sessionId(log.nowMs + 30_000, log.entries.length))
  const operations = log.operations(text).map((operation, position) => ({ ...operation, position }))
  const piece = { timeMs, seed: 7, level: log.level, isIndependent: true, isStepwise, operations }
  const flags = { mayWait: false, isDry: false, frees: false, takes: false }
  const args = encodePrepare({ ...flags, id, piece, primaryShard: 1, step: 1, locks: new Map() })
  const applied = log.call(prepare.name, ...args)
  const response = applied?.kind === 'replies' ? readResponse(applied.replies[0]!, 1) : null
  if (response === null || response instanceof Error) return () => {}
  return () =>
    log.call(finish.name, ...encodeFinish({ id, verdict: 'commit', revision: response.numbers[0]! }))
}

function runScript(log: Log, script: string): void {
  const args = requestArgs({
    form: 'body',
    script: fromUtf8(script),
    routingKey: fromUtf8('k'),
    keys: [fromUtf8('k')],
    args: [],
    isReadOnly: false,
    isAllOrNothing: false,
    shardCount: 1,
    caller: 0,
    grants: null,
  })
  log.write([{ command: 'SCRIPT.RUN', args }], sessionOf(log, 1))
  log.nowMs++
}

const tooLong = `SETRANGE k ${8 * 1024 * 1024 - 1} x; APPEND k y; DEL k`

export const transactionHistories: Record<string, History> = {
  largestLimits: {
    levels: [4, 5],
    write(log) {
      log.together('SETRANGE k 5000000 x; GET k; GET k; DEL k')
    },
  },
  limitsRejectAll: {
    levels: [4, 5],
    write(log) {
      log.together(`INCR n; ${tooLong}`, { isIndependent: true })
      preparePiece(log, `INCR n; ${tooLong}`)()
      runScript(log, `redis.call('SET', 'k', 'v') return redis.pcall('SETRANGE', 'k', 9000000, 'x')`)
    },
  },
  exactConflicts: {
    levels: [4, 15],
    write(log) {
      log.run('HSET h a 1')
      log.call('TXN.DUMP', 'h')
      log.run('SET k v PX 5; HSET g a 1 b 2; HPEXPIRE g 5 FIELDS 1 a')
      log.nowMs += 10
      preparePiece(log, 'HGET g b', log.nowMs - 10)()
      preparePiece(log, 'APPEND k w', log.nowMs - 10)()
    },
  },
  sweepsSkipLocked: {
    levels: [4, 15],
    write(log) {
      log.run('SET k v PX 5; SET other v PX 6')
      const commit = preparePiece(log, 'APPEND k w')
      log.wait(10)
      commit()
      log.wait(10)
    },
  },
  // From level 5 on, the log holds the effects of a script instead of the script.
  effects: {
    levels: [4, 4],
    write: log => runScript(log, `return redis.pcall('SCAN', '10000000000000')`),
  },
  scriptErrors: {
    levels: [4, 4],
    write(log) {
      runScript(log, `return redis.pcall('XINFO', 'OTHER')`)
      runScript(log, `return redis.pcall('OBJECT', 'OTHER', 'k', 'k', 'k')`)
      runScript(log, `return redis.pcall('GET', string.rep('k', 2000))`)
      runScript(log, `redis.call('RPUSH', 'k', 1) return redis.pcall('SORT', 'k', 'BY', 'other*')`)
    },
  },
  scriptForms: {
    levels: [4, 15],
    write(log) {
      runScript(log, `return redis.pcall('XREAD', 'BLOCK', 1, 'STREAMS', 'k', 0)`)
      runScript(log, `return redis.pcall('XREAD', 'STREAMS', 'k', 'k', 0)`)
      runScript(log, `return redis.pcall('XREAD', 'STREAMS', 'k', '+')`)
      runScript(log, `return redis.pcall('SET', 'k', 'v', 'PXAT', '9000000000000000000')`)
      runScript(log, `return redis.pcall('HEXPIRE', 'k', 5, 'NX', 'XX', 'FIELDS', 1, 'a')`)
    },
  },
  repeatedOptions: {
    levels: [14, 15],
    write: log => runScript(log, `return redis.pcall('SET', 'k', 'v', 'NX', 'NX')`),
  },
  flushAfterWrites: {
    levels: [13, 15],
    write(log) {
      log.run(`MSET ${words(300, i => `{k}${i} v`)}`)
      runScript(log, `redis.call('SET', 'k', 1) return redis.pcall('FLUSHDB')`)
    },
  },
  stepRevisions: {
    levels: [14, 15],
    write: log => preparePiece(log, 'SET k 1; INCR k; SADD s a; DEL k; SADD t b', log.nowMs, true)(),
  },
  lazyEncoding: {
    levels: [4, 4],
    write(log) {
      log.run(`HSET k ${words(128, i => `f${i} ${'x'.repeat(100)}`)}`)
      runScript(log, `for i = 1, 6000 do redis.call('OBJECT', 'ENCODING', 'k') end`)
    },
  },
  restoreTimes: {
    levels: [4, 8],
    write: log => runScript(log, `redis.call('SET', 'k', 'v') return redis.call('FLUSHDB')`),
  },
  passingEntries: {
    levels: [5, 7],
    write(log) {
      const write = { session: null, result: new Uint8Array(200), changes: new Uint8Array(0) }
      const computed = { timestampMs: log.nowMs, revision: 9, writes: [write] }
      const [chunk] = entriesOf({ index: 0, term: log.term, isFreeing: false }, computed, 100)
      log.append(chunk!)
      log.append(encodeEnvelope(verifyEnvelope(log.nowMs, log.level)))
    },
  },
  elementSlices: {
    levels: [11, 15],
    write(log) {
      const members = words(300, String)
      const fill = `SADD s ${members} ${members} m; ZADD z ${words(300, i => `${i} ${i}`)}; LPUSH l ${members}`
      const drain = `SUNIONSTORE t s; ZRANGESTORE y z 0 -1; ZREMRANGEBYRANK y 1 -1; SREM s ${members}; ZREM z ${members}`
      log.run(`${fill}; ${drain}; DEL s t z y l`)
      preparePiece(log, `${fill}; ${drain}`)()
    },
  },
  givenDraws: {
    levels: [9, 15],
    write(log) {
      log.run(`SADD s ${words(1_500, i => `m${i}`)}`)
      preparePiece(log, 'SPOP s 5; SRANDMEMBER s -10')()
      log.run(
        `HSET h ${words(1_500, i => `f${i} v`)}; HPEXPIRE h 5 FIELDS 700 ${words(700, i => `f${2 * i}`)}`,
      )
      log.nowMs += 10
      preparePiece(log, 'HRANDFIELD h 5')()
    },
  },
  damagedKeys: {
    levels: [4, 15],
    write(log) {
      log.run(`SADD s ${words(200, String)}`)
      const dump = log.call('TXN.DUMP', 's')
      assert(dump?.kind === 'replies' && dump.replies[0]?.kind === 'value')
      // The copy has the set's header, but none of its rows.
      const header = new ByteWriter()
      header.sized(new ByteReader(dump.replies[0].value).sized())
      log.call('TXN.PUT', 'damaged', 'restore', header.finish())
      log.run('SMEMBERS damaged; DEL damaged')
      log.wait(1)
    },
  },
}
