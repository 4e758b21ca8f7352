import assert from 'node:assert/strict'
import { it } from 'node:test'
import { copiedConfigs } from '../../../../src/backup/import/kafka/topics.ts'

it('a copy gets the configs that are set or inherited, and those that it cannot get are named', () => {
  const from = (configSource: number, configs: Record<string, string | null>) =>
    Object.entries(configs).map(([name, value]) => ({ name, value, configSource }))
  const all = [
    ...from(1, {
      'cleanup.policy': 'delete',
      'min.insync.replicas': '2',
      'vendor.tier': 'hot',
      'segment.ms': 'soon',
    }),
    ...from(5, {
      'retention.ms': '604800000',
      'retention.bytes': '-1',
      'vendor.other': '1',
      'flush.ms': null,
      'message.timestamp.type': 'CreateTime',
    }),
  ]
  const configs = {
    'cleanup.policy': 'delete',
    'retention.ms': '604800000',
    'message.timestamp.type': 'CreateTime',
  }
  const omitted = ['vendor.tier=hot', 'segment.ms=soon']
  assert.deepEqual(copiedConfigs(all, 2), { configs: { ...configs, 'min.insync.replicas': '2' }, omitted })
  assert.deepEqual(copiedConfigs(all, 1), { configs, omitted: ['min.insync.replicas=2', ...omitted] })
})
