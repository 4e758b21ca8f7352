import type { StreamsTarget } from '../../../backup/restore/streams/ports.ts'
import type { Sharding } from '../../../base/api/slot.ts'
import { isErrorCode, RemoteError } from '../../../base/errors.ts'
import type { Client } from '../../../client/client.ts'
import { CallError } from '../../../client/core/call-error.ts'
import type { Nodes } from '../core/connection.ts'
import { installTargetOf } from './install-target.ts'

const optionalBigInt = (value: number | null | undefined) =>
  typeof value === 'number' ? BigInt(value) : undefined

export function streamsTargetOf(
  nodes: Nodes,
  client: Client<Buffer>,
  recorded: () => Sharding | null,
): StreamsTarget {
  return {
    ...installTargetOf(nodes, recorded),
    run: (command, args) =>
      client.run(command, ...args).catch((error: unknown) => {
        throw error instanceof CallError && isErrorCode(error.code)
          ? new RemoteError(error.code, error.message)
          : error
      }),
    async stage(restoreId, leastId, given) {
      const streams = given.map(
        ({ slots, compactAfterMs, configs = {}, isReplacing, origin, ...others }) => ({
          ...others,
          originId: optionalBigInt(origin?.id),
          originNonce: optionalBigInt(origin?.nonce),
          slots: [...slots],
          compactAfterMs: optionalBigInt(compactAfterMs),
          kafkaConfigs: configs,
          replace: isReplacing,
        }),
      )
      const request = { restoreId, leastId: BigInt(leastId), streams }
      // Both calls can be repeated, like reads.
      const response = await nodes.admin('stageStreams', request)
      return response.streams.map(({ id, slots, published, replacedId }) => ({
        id: Number(id),
        slots,
        isPublished: published,
        replacedId: Number(replacedId),
      }))
    },
    async publish(restoreId, given) {
      const streams = given.map(({ name, retentionMs, retentionBytes }) => ({
        name,
        retentionMs: optionalBigInt(retentionMs),
        retentionBytes: optionalBigInt(retentionBytes),
      }))
      await nodes.admin('publishStreams', { restoreId, streams })
    },
  }
}
