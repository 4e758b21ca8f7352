import type { SlowPart } from '../../../base/api/slow-calls.ts'
import type { Cause } from '../../shard/loop/delays.ts'

/** The part that each cause counts toward, and what it means on a node. */
export const causeFacts: Readonly<Record<Cause, readonly [SlowPart, (node: string) => string]>> = {
  earlier_calls: ['queue', node => `waited behind earlier calls on ${node}`],
  share: ['queue', node => `waited for its client's share of ${node}`],
  busy_node: ['queue', node => `${node} was busy or paused`],
  long_write: ['queue', node => `waited behind a long script or write on ${node}`],
  backup: ['queue', node => `a backup held calls on ${node}`],
  no_leader: ['leader', () => 'waited for a leader'],
  lock: ['lock', node => `waited for another transaction on ${node}`],
  journal_sync: ['disk', node => `waited for the journal sync on ${node}`],
  cold_read: ['disk', node => `read uncached data from the disk of ${node}`],
  checkpoint: ['disk', node => `waited for a checkpoint to free memory on ${node}`],
  replicas: ['replication', node => `${node} waited for the other replicas`],
  throttle: ['replication', node => `${node} slowed writes until its followers caught up`],
  execution: ['execution', node => `ran on ${node}`],
  network: ['network', node => `waited for a response from ${node}`],
}
