import { bytesText } from '../../../base/lib/units.ts'
import { durationText, shardName } from '../../../core/metadata/event-log/changes.ts'
import type { ReplicaNotice } from '../../shard/loop/notices.ts'
import type { NewEvent } from './ports.ts'

/** Describes what happened to a replica of `node`. */
export function replicaEvent(node: string, notice: ReplicaNotice): NewEvent {
  const shard = notice.group ?? undefined
  const name = shard === undefined ? 'an unknown shard' : shardName(shard)
  switch (notice.kind) {
    case 'snapshot': {
      const { kind, from, bytes, durationMs, isNew } = notice
      const size = `${bytesText(bytes)} in ${durationText(durationMs)}`
      const message = `${node} received a snapshot of ${name} from ${from} (${size})`
      const cause = isNew
        ? 'the replica is new'
        : "the replica was too far behind to catch up from the leader's log"
      return { kind, shard, nodes: [node, from], message, cause }
    }
    case 'snapshot_failed': {
      const { kind, from, why } = notice
      const message = `${node} failed to receive a snapshot of ${name} from ${from}`
      return { kind, shard, nodes: [node, from], message, cause: why }
    }
    case 'quarantine': {
      const { kind, replica, why } = notice
      const which = shard === undefined ? `replica ${replica}` : 'the replica'
      const message = `${which} of ${name} on ${node} was quarantined`
      // Every start finds the replica again, until it is replaced.
      return { kind, shard, nodes: [node], message, cause: why, key: `quarantine ${node} ${replica}` }
    }
    case 'writes_slowed': {
      const { kind, nodes } = notice
      const cause = `${nodes.join(', ')} must catch up before the journal of ${node} is full`
      return { kind, shard, nodes: [node, ...nodes], message: `writes to ${name} are slowed`, cause }
    }
  }
}
