/** A node's settings and limits under the names of Kafka's broker configs. They are all read-only. */

import { assignors } from '../../../core/keyspace/groups/kafka/rows.ts'
import { consumerTimes, limits } from '../../../core/keyspace/limits.ts'
import { transactionalLimits } from '../../../core/keyspace/producers/rows.ts'
import type { KafkaSettings } from '../../shared/options.ts'
import type { BrokerView } from '../brokers.ts'
import { configTypes } from './config-table.ts'
import { type Config, configSources, configsOf } from './configs.ts'

type Entry = readonly [name: string, value: string | number | boolean | null, documentation: string]

export function brokerConfigs(
  { self, voters, inSyncReplicas }: BrokerView,
  settings: KafkaSettings,
): Config[] {
  const own: readonly Entry[] = [
    ['auto.create.topics.enable', settings.autoCreatesTopics, 'Set by --kafka-auto-create-topics.'],
    ['broker.id', self.nodeId, 'Derived from the node ID.'],
    ['broker.rack', self.rack, 'Set by --zone.'],
    ['default.replication.factor', voters, 'The number of voters of every shard.'],
    ['delete.topic.enable', true, 'Topics can always be deleted.'],
    ['group.consumer.assignors', assignors.join(), 'The assignors of the consumer protocol.'],
    [
      'group.consumer.heartbeat.interval.ms',
      consumerTimes(settings.sessionTimeoutMs).intervalMs,
      'Follows from the session timeout.',
    ],
    ['group.consumer.max.size', limits.kafkaMembersMax, 'The most members of a group.'],
    ['group.consumer.session.timeout.ms', settings.sessionTimeoutMs, 'Set by --kafka-session-timeout.'],
    ['group.initial.rebalance.delay.ms', settings.groupDelayMs, 'How long an empty group waits for members.'],
    ['group.max.session.timeout.ms', limits.groupTimeoutMsMax, 'The longest session timeout of a member.'],
    ['group.min.session.timeout.ms', limits.groupTimeoutMsMin, 'The shortest session timeout of a member.'],
    ['inter.broker.protocol.version', '3.9-IV0', 'Tools show it as the version. It has no effect.'],
    ['node.id', self.nodeId, 'The same as broker.id.'],
    ['num.partitions', settings.defaultPartitions, 'Set by --kafka-default-partitions.'],
    ['offset.metadata.max.bytes', limits.offsetMetadataBytesMax, 'The limit of the metadata of an offset.'],
    ['offsets.retention.minutes', limits.groupEmptyMs / 60_000, 'How long an empty group keeps its offsets.'],
    ['transaction.max.timeout.ms', transactionalLimits.timeoutMsMax, 'The longest timeout of a transaction.'],
    ['transactional.id.expiration.ms', transactionalLimits.idleMs, 'How long an unused ID is retained.'],
  ]
  const ofNode = own.flatMap(([name, value, documentation]) => {
    if (value === null) return []
    const { boolean, int, string } = configTypes
    const configType = typeof value === 'boolean' ? boolean : typeof value === 'number' ? int : string
    return { name, value: String(value), source: configSources.staticBroker, configType, documentation }
  })
  const ofTopics = configsOf({ retentionMs: null, retentionBytes: null }, inSyncReplicas).flatMap(
    ({ synonyms, configType, documentation }) =>
      synonyms.map(each => ({ ...each, configType, documentation })),
  )
  return [...ofNode, ...ofTopics]
    .map(({ name, value, source, ...rest }) => ({
      name,
      value,
      readOnly: true,
      configSource: source,
      synonyms: [{ name, value, source }],
      ...rest,
    }))
    .sort((a, b) => (a.name < b.name ? -1 : 1))
}
