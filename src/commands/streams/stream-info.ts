import { recordCount } from '../../keyspace/streams/partitions.ts'
import { read } from '../command.ts'
import { partitionOf, partitionUsage, texts } from '../shared/stream-arguments.ts'

export const streamInfo = read({
  name: 'STREAM.INFO',
  summary:
    "A partition's start, end, time of its last record (ms since 1970), bytes on the disk of who answers, and number of records",
  usage: partitionUsage,
  mayBeAtomic: false,
  check: args => void partitionOf(args),
  run(keyspace, args) {
    const id = partitionOf(args)
    const found = keyspace.partitions.find(id)
    if (found === null) return texts(0, 0, 0, 0, 0)
    const { start, end, timestampMs } = found
    return texts(start, end, timestampMs, keyspace.partitions.bytesOf(id), recordCount(found))
  },
})
