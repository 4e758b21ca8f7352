import { RoundhouseError } from '../base/errors.ts'
import { systemClock } from '../base/lib/clock.ts'
import { settled } from '../base/lib/deferred.ts'
import { systemRandom } from '../base/lib/prng.ts'
import type { JournalRecord } from '../cluster/shard/ports.ts'
import { decodeConfiguration, encodeConfiguration, startOf } from '../cluster/shard/replica/configuration.ts'
import { configurationAtEnd, forceConfiguration, forcedHardState } from '../cluster/shard/replica/forced.ts'
import { metaGroup } from '../core/metadata/metadata.ts'
import { openDataDirectory } from '../storage/data-directory.ts'
import { Journal } from '../storage/journal/journal.ts'
import { FileDisk } from '../storage/log/file-disk.ts'
import { LmdbStateStore } from '../storage/state/lmdb/lmdb-state.ts'
import { examineCrash } from '../storage/state/upkeep/crash-examination.ts'
import type { OpenSurvivors, Survivors } from './ports.ts'

/**
 * Opens a stopped node's directory to find the groups that have lost their majority, and to force those with a
 * surviving local replica. No configuration changes until `force` is called.
 */
export const openSurvivors: OpenSurvivors = async (path, lost, wins) => {
  const directory = await openDataDirectory({ path, nodeId: null, random: systemRandom })
  const { journal, recovered } = Journal.open({
    disk: new FileDisk(directory.path),
    directory: 'journal',
    clock: systemClock,
    random: systemRandom,
  })
  const damaged = (await examineCrash(directory.path)).map(({ replica }) => replica)
  const state = new LmdbStateStore({ directory: directory.path, lost: damaged })
  const { nodeId, clusterId } = directory.identity
  const at = Date.now()
  const forced = new Map<number, Pick<JournalRecord, 'hardState' | 'configuration'>>()
  const known = new Set<string>()
  const groups: Survivors['groups'][number][] = []
  for (const recovery of recovered) {
    const { replica, lastIndex, hardState } = recovery
    const facts = { replica, lastIndex, term: hardState.term, commit: hardState.commit }
    if (recovery.configuration === null) {
      groups.push({
        ...facts,
        group: null,
        isMeta: false,
        kind: 'unusable',
        reason: 'its configuration is lost',
      })
      continue
    }
    const noted = decodeConfiguration(recovery.configuration)
    const named = { ...facts, group: noted.group, isMeta: noted.group === metaGroup }
    const reason =
      noted.quarantined ??
      (recovery.damaged === null ? null : 'its log is damaged') ??
      (damaged.includes(replica) ? 'its state is damaged' : null)
    if (reason !== null) {
      groups.push({ ...named, kind: 'unusable', reason })
      continue
    }
    const start = { replica, lastIndex, hardState, ...startOf(noted, state.open(replica).checkpointed) }
    const configuration = configurationAtEnd(journal, start, systemRandom)
    for (const member of configuration.members) known.add(member.node)
    const verdict = forceConfiguration({ ...start, configuration }, lost, wins, at)
    if (verdict.kind === 'forced') {
      forced.set(replica, {
        hardState: forcedHardState(hardState, at),
        configuration: encodeConfiguration(verdict.configuration),
      })
      groups.push({ ...named, kind: 'forced', lost: verdict.lost })
    } else if (verdict.kind === 'others') groups.push({ ...named, kind: 'others', nodes: verdict.nodes })
    else if (verdict.kind === 'nonMember')
      groups.push({ ...named, kind: 'unusable', reason: 'it has not joined its shard yet, or has left it' })
    else groups.push({ ...named, kind: 'healthy' })
  }
  return {
    nodeId,
    clusterId: clusterId ?? '',
    known: [...known].filter(node => node !== '' && node !== nodeId).sort(),
    groups: groups.sort((a, b) => (a.group ?? -1) - (b.group ?? -1)),
    force: () => {
      const records = [...forced].map(([replica, written]) => ({ replica, entries: [], ...written }))
      return settled(done => journal.write(records, done)).catch((error: Error) => {
        throw new RoundhouseError('STORAGE_FAILED', { what: 'journal', why: error.message })
      })
    },
    close: async () => {
      await state.close()
      await new Promise<void>(resolve => journal.close(() => resolve()))
      directory.close()
    },
  }
}
