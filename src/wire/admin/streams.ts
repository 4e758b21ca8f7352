/** The operator's abort of a Kafka transaction. It reaches other streams and groups too, so it needs `admin` on the cluster. */
import { adminChange } from '../auth/operation.ts'
import type { AdminCalls } from './call.ts'
import { integer, required, text, uint64 } from './parameters.ts'

export const streamCalls = {
  abortTransaction: {
    need: 'admin',
    audit: ({ stream, partition, firstOffset }) =>
      `abort the transaction at offset ${firstOffset} of ${stream}/${partition}`,
    event:
      ({ stream, partition, firstOffset }) =>
      ({ aborted }) =>
        aborted
          ? {
              ...adminChange(
                `the Kafka transaction at offset ${firstOffset} of ${stream}/${partition} was aborted`,
              ),
              stream,
            }
          : null,
    routes: [
      {
        method: 'POST',
        path: '/streams/:name/abort',
        summary: 'Aborts an open Kafka transaction in all its partitions, and invalidates its producer',
        parameters: {
          stream: text('name'),
          partition: integer(0, 1023)('partition', 'Partition number, 0 by default'),
          firstOffset: required(uint64('first', 'The first offset of the transaction in this partition')),
        },
      },
    ],
    async run({ stream, partition, firstOffset }, node) {
      const location = await node.streams.find(stream, partition)
      // The offset names one transaction, so a repeated call cannot abort the next.
      const open = (await node.streams.openTransactions(location)).find(
        ({ first }) => first === Number(firstOffset),
      )
      return { aborted: open !== undefined && (await node.producers.abort(open.id, open)) }
    },
  },
} satisfies Partial<AdminCalls>
