/** What one node contributes to the preview of a rewind. */

import { toLatin1 } from '../../../base/lib/bytes.ts'
import { metaGroup } from '../../../core/metadata/metadata.ts'
import type { NodeOptions } from '../node-options.ts'
import type { WaitingPops } from '../pubsub/waiting-pops.ts'
import type { NodeContext } from '../routing/context.ts'
import type { StreamTails } from '../streams/tails.ts'
import type { KeySelection, RewindReport, WaitingClient } from './ports.ts'

export interface ReportSources extends Pick<NodeContext, 'nodeId' | 'host'> {
  readonly storage: Pick<NodeOptions, 'spareBytes' | 'journal' | 'disk'>
  readonly pops: Pick<WaitingPops, 'all'>
  readonly tails: Pick<StreamTails, 'fetchedStreams'>
}

const namedClientsMax = 100

export function rewindReport(
  { nodeId, host, storage, pops, tails }: ReportSources,
  selection: KeySelection,
): RewindReport {
  const waiting = pops.all().flatMap(({ keys, database = 0, origin }): WaitingClient[] => {
    if (database !== (selection.database ?? database)) return []
    const key = keys
      .map(each => toLatin1(each))
      .find(name => selection.prefixes.some(each => name.startsWith(each)))
    const { client: address = '', user = null, clientName: name = '' } = origin ?? {}
    return key === undefined ? [] : [{ address, user, name, database, key }]
  })
  return {
    nodeId,
    shards: [...host.all()].map(({ group }) => group).filter(group => group !== metaGroup),
    spareBytes: storage.spareBytes?.(),
    journalBytes: storage.journal.budgetBytes,
    isNearlyFull: (storage.disk?.state ?? 'ok') !== 'ok',
    waitingCount: waiting.length,
    waiting: waiting.slice(0, namedClientsMax),
    fetchedStreams: tails.fetchedStreams,
  }
}
