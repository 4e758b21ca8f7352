import assert from 'node:assert/strict'
import { it } from 'node:test'
import { Failures } from '../../../../src/backup/import/failures.ts'
import { Brokers } from '../../../../src/backup/import/kafka/brokers.ts'
import { groupsOf } from '../../../../src/backup/import/kafka/groups.ts'
import { errorCodes } from '../../../../src/wire/kafka/errors.ts'

interface Source {
  /** The offset and the metadata of each group in partition 0 of `t`. */
  readonly groups?: Readonly<Record<string, readonly [offset: number, metadata?: string]>>
  /** The topic that each share group reads. */
  readonly shares?: Readonly<Record<string, string>>
  readonly replicaNodes?: readonly number[]
  /** The error of a request for `__consumer_offsets`, which the list of all topics lacks. */
  readonly errorCode?: number
}

/** Returns the names of the groups that can be copied from a Kafka with only broker 0 running, and the failures. */
async function read({ groups = {}, shares = {}, replicaNodes = [0], errorCode = 0 }: Source) {
  const respond = async (
    { name }: { name: string },
    request: { groupId: string; groups: { groupId: string }[] },
  ) => {
    if (name === 'Metadata') return { topics: [{ name: '__consumer_offsets', errorCode }] }
    if (name === 'DescribeShareGroupOffsets')
      return { groups: [{ errorCode: 0, topics: [{ name: shares[request.groups[0]!.groupId] }] }] }
    const listed = Object.keys({ ...groups, ...shares }).map(id => ({
      groupId: id,
      groupState: 'Empty',
      groupType: id in shares ? 'share' : '',
    }))
    if (name === 'ListGroups') return { errorCode: 0, groups: listed }
    const [committedOffset, metadata = ''] = groups[request.groupId]!
    const partitions = [{ partitionIndex: 0, committedOffset, metadata, errorCode: 0 }]
    return { errorCode: 0, topics: [{ name: 't', partitions }] }
  }
  const brokers = Object.assign(new Brokers([], { tls: null, login: null }, new AbortController().signal), {
    metadata: { brokers: [{ nodeId: 0 }], topics: [{ name: 't', partitions: [{ replicaNodes }] }] },
    call: (_: number, ...args: Parameters<typeof respond>) => respond(...args),
    callAny: respond,
  })
  const failures = new Failures(() => {})
  const found = await groupsOf(brokers, new Set(['t']), failures)
  return { names: [...found.keys()], failures: failures.remarks.failures }
}

it('each Kafka group that the destination would reject fails alone, when it is read', async () => {
  const { names, failures } = await read({
    groups: {
      good: [1, 'x'.repeat(4_096)],
      '': [1],
      ['g'.repeat(256)]: [1],
      'a\n': [1],
      huge: [2 ** 63],
      wordy: [1, 'é'.repeat(4_096)],
      'without offsets\n': [-1],
    },
  })
  assert.deepEqual(names, ['good'])
  assert.equal(failures.length, 5)
  for (const reason of [/name is empty/, /too large/, /control/, /offset in t\/0/, /metadata in t\/0/])
    assert.match(failures.join('\n'), reason)
})

it('a share group fails only an import of the topics that it reads', async () => {
  assert.deepEqual(await read({ groups: { g: [1] }, shares: { elsewhere: 'other', queue: 't' } }), {
    names: ['g'],
    failures: ['group "queue": it is a share group of t, and Roundhouse has no share groups'],
  })
})

it('the groups are not read while a broker is down that may coordinate some unseen', async () => {
  const { TOPIC_AUTHORIZATION_FAILED: hidden, UNKNOWN_TOPIC_OR_PARTITION: absent } = errorCodes
  await assert.rejects(read({ replicaNodes: [0, 1], errorCode: hidden }), {
    code: 'NOT_READY',
    message: /^broker 1 .* describe __consumer_offsets/,
  })
  assert.deepEqual((await read({ groups: { g: [1] }, errorCode: hidden })).names, ['g'])
  assert.deepEqual((await read({ replicaNodes: [0, 1], errorCode: absent })).names, [])
})
