/** Serves the administrative calls (admin/call.ts) as roundhouse.v1.Admin. */
import {
  AdminService,
  type ReadCopyResponse,
  type StatsResponse,
  WriteImageRequest,
} from '../../base/gen/roundhouse/v1/admin.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { disposable, dispose } from '../../base/lib/disposable.ts'
import { decodeMessage, encodeWith, strictReader } from '../../base/net/grpc/proto-io.ts'
import { adminCalls } from '../admin/calls.ts'
import type { Connections } from '../shared/connections.ts'
import type { GrpcCalls } from './calls.ts'
import { decoderOf, rawMethod } from './method.ts'
import type { Serving } from './serving.ts'

export function addAdmin(calls: GrpcCalls, serving: Serving, connections: Connections): void {
  const encoders: Record<string, (response: never) => Buffer> = {
    readCopy: encodeCopyChunk,
    // The node does not know its connections.
    stats: (stats: StatsResponse) =>
      AdminService.stats.responseSerialize({
        ...stats,
        counters: { ...stats.counters, ...connections.stats() },
      }),
  }
  for (const [name, call] of adminCalls) {
    const rpc = AdminService[name]
    const method =
      name === 'writeImage'
        ? { ...rawMethod(rpc, decodeChunk), isBulk: true }
        : rawMethod(rpc, decoderOf(rpc))
    const encode = encoders[name] ?? rpc.responseSerialize
    const handler = serving.unary<object>(async (request, _, session, { principal }) =>
      encode((await principal.administer(call, request, session)) as never),
    )
    calls.addService({ method }, { method: handler }, call.need)
  }
}

/** The protobuf tag of `WriteImageRequest.data`. */
const dataTag = (4 << 3) | 2

/** Unlike the generated decoder, this returns `data` as a view of the request, which its handler can then free. */
function decodeChunk(encoded: Bytes): Omit<WriteImageRequest, 'data'> & { readonly data: Bytes } {
  for (const reader = strictReader(encoded); reader.pos < reader.len; ) {
    const before = encoded.subarray(0, reader.pos)
    const tag = reader.uint32()
    if (tag === dataTag) {
      const data = reader.bytes()
      return {
        ...decodeMessage(WriteImageRequest, Buffer.concat([before, encoded.subarray(reader.pos)])),
        data,
      }
    }
    reader.skip(tag & 7, tag >>> 3)
  }
  return decodeMessage(WriteImageRequest, encoded)
}

/** The protobuf tag of `ReadCopyResponse.bytes`. */
const copyChunkTag = (1 << 3) | 2

/** Frees `bytes`. Unlike the generated encoder, this leaves no garbage of their size. */
function encodeCopyChunk({ bytes }: ReadCopyResponse): Buffer {
  const head = encodeWith(writer => writer.uint32(copyChunkTag).uint32(bytes.length))
  const response = disposable(Buffer.concat([head, bytes]))
  dispose(bytes)
  return response
}
