import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { RewindTarget } from '../../../../src/backup/restore/rewind/ports.ts'
import { type RewindOptions, rewind } from '../../../../src/backup/restore/rewind/rewind.ts'
import type { StreamsSource } from '../../../../src/backup/restore/streams/ports.ts'
import { RoundhouseError } from '../../../../src/base/errors.ts'

describe('a rewind that was suspended after its confirmation', () => {
  for (const fences of [[], [{ namespace: 'cars', fence: 'zone', events: 'newer' }]])
    it(`deletes no ${fences.length === 0 ? 'stream' : 'fence'} once another run has ended it`, async () => {
      const deleted: unknown[] = []
      const target = {
        readNote: async () => '',
        auditStream: async () => undefined,
        startRewind: async () => ({ number: 1n, timeMs: 1n, databases: [0], rewind: { phase: 'holding' } }),
        confirmRewind: async () => ({ undoMs: 1n, undoCommand: [] }),
        writeNote: () => Promise.reject(new RoundhouseError('RESTORE_ENDED', {})),
        streams: async () => new Map([['newer', 1]]),
        fences: async () => fences,
        deleteStream: async (name: string) => void deleted.push(name),
        run: async (command: string) => void deleted.push(command),
      } as unknown as RewindTarget
      const source = { manifest: { streams: [], shards: [], shard_count: 0 } } as unknown as StreamsSource
      const options = {
        prefixes: [],
        streams: [],
        as: null,
        archives: [],
        resumeCommand: [],
        check: async () => {},
        onConfirmed() {},
      }
      await assert.rejects(rewind(source, target, options as unknown as RewindOptions), {
        code: 'RESTORE_ENDED',
      })
      assert.deepEqual(deleted, [])
    })
})
