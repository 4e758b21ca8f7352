/** A dry run is an ordinary copy into a destination that checks each write, and applies none. */
import type { Destination } from '../../../backup/import/follow/copy-keys.ts'
import type { Ledger } from '../../../backup/import/follow/ledger.ts'
import type { ChangeSource } from '../../../backup/import/source.ts'
import { type KeyTarget, probe } from '../../../backup/restore/key-writer.ts'
import { sum } from '../../../base/lib/lists.ts'
import { amount } from '../../../base/lib/plural.ts'

const ignore = async () => {}
const ledgerWrites = {
  add: ignore,
  remove: ignore,
  put: ignore,
  set: ignore,
  markDrained: ignore,
  requireOwner: ignore,
} satisfies Partial<Ledger>

export function withoutWrites(destination: Destination): Destination {
  const { ledger, existing } = destination
  const targetOf: Destination['targetOf'] = async database => {
    const target = await destination.targetOf(database)
    const load: KeyTarget['load'] = async keys =>
      (await target.load(keys.map(([key]) => [key, probe]))).map(outcome =>
        outcome === 'kept' && existing === 'new' ? 'kept' : 'keys',
      )
    // Only a patch uses these, and the key is then written whole.
    const reject = () => Promise.reject(new Error('a dry run changes no key'))
    return {
      load,
      staging: { has: target.staging.has, publish: async () => 'keys', remove: ignore },
      client: { run: reject, atomic: reject },
    }
  }
  return { ...destination, ledger: ledger && Object.assign(Object.create(ledger), ledgerWrites), targetOf }
}

/** What a dry run has found. `noun` is the source's word for a stream. */
export function previewOf({ databases, preview }: ChangeSource, keys: number, noun: 'stream' | 'topic') {
  const { topics = [], groups = [] } = preview ?? {}
  const records = amount(sum(topics.map(each => each.offsets)), 'record')
  const totals = [
    ...(databases.length > 0 ? [amount(keys, 'key')] : []),
    ...(preview
      ? [`${amount(topics.length, noun)} with up to ${records}, and ${amount(groups.length, 'group')}`]
      : []),
  ]
  const lines = [
    ...topics.map(
      each =>
        `${noun} ${each.name}: ${amount(each.partitions, 'partition')}, up to ${amount(each.offsets, 'record')}`,
    ),
    ...groups.map(name => `group ${name}`),
    `would copy ${totals.join(', ')}`,
  ]
  const json = { ...(databases.length > 0 && { keys }), ...(preview && { [`${noun}s`]: topics, groups }) }
  return { json, text: lines.join('\n') }
}
