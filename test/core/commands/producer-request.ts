const producer = { producerId: 7, epoch: 0 }
const transaction = { producer: 7, number: 1, deadlineMs: 2 ** 50 }

/** A request that every command of src/core/commands/producers accepts. */
export const producerRequest = {
  id: 'p',
  ...producer,
  ...transaction,
  seen: null,
  next: producer,
  previous: producer,
  timeoutMs: 60_000,
  user: { name: 'ada', isPrivileged: false },
  partitions: [[1, 0, 0]],
  groups: ['g'],
  isTimeout: true,
  version: 2,
  isCommit: true,
  transaction,
  from: '',
  isUnfinishedOnly: false,
  stream: 1,
  partition: 0,
  member: '',
  instance: null,
  generation: -1,
  order: 1,
  offsets: [{ stream: 1, partition: 0, offset: 5, metadata: '', leaderEpoch: 1 }],
}
