/** Fuzzes raw HTTP/2 connections and the gRPC calls on them, which any client that reaches the port can send. */
import type { Duplex } from 'node:stream'
import { CommandResponse, HeartbeatResponse } from '../../src/base/gen/clusterpb/cluster.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import { framePrefixBytes, grpcFrame } from '../../src/base/net/grpc/frame.ts'
import { decodeMessage } from '../../src/base/net/grpc/proto-io.ts'
import { ClientConnection } from '../../src/base/net/http2/client-connection.ts'
import { headerOf } from '../../src/base/net/http2/hpack.ts'
import { GrpcCalls } from '../../src/wire/grpc/calls.ts'
import { ClusterNodeHandlers, clusterNodeMethods } from '../../src/wire/grpc/cluster-node.ts'
import { Serving } from '../../src/wire/grpc/serving.ts'
import type { Connection } from '../../src/wire/shared/connections.ts'
import {
  ack,
  block,
  Caller,
  callFrame,
  codes,
  dataFrame,
  endBlock,
  endHeaders,
  endStream,
  FakeSocket,
  type Frame,
  frame,
  framesOf,
  okBlock,
  padded,
  pingFrame,
  preface,
  prioritized,
  readBlock,
  requestOf,
  resetFrame,
  type Served,
  settingsFrame,
  turn,
  types,
  windowFrame,
} from '../base/net/http2/caller.ts'
import { openConnection } from '../wire/unauthenticated.ts'
import type { Family } from './family.ts'
import { connections, gateOptions, OneShard, throwUnexpected } from './gate.ts'
import { inputsOfOneShard, requestBytes, requestCorpus } from './grpc-families.ts'
import { Mutator } from './mutate.ts'

const initialWindow = 4

/** Splits the bytes into chunks of any size, usually few. */
function pieces(bytes: Buffer, random: Prng): Buffer[] {
  const found: Buffer[] = []
  for (let at = 0; at < bytes.byteLength; ) {
    const piece = bytes.subarray(at, at + 1 + random.below(random.below(4) === 0 ? 3 : 8_192))
    found.push(piece)
    at += piece.byteLength
  }
  return found
}

const grpcTimeouts = [
  ...[
    undefined,
    undefined,
    undefined,
    '1S',
    '99999999n',
    '0m',
    '',
    '1',
    'S',
    '-1S',
    '123456789S',
    '1.5S',
    ' 1S',
  ],
]
const callsPerInput = 3
const turnsMax = 2_000

/** The response to one call. */
interface Response {
  readonly status: number | null
  readonly messages: Buffer[]
}

function responseOf(frames: readonly Frame[], stream: number): Response | null {
  const own = frames.filter(each => each.stream === stream)
  // A call whose response precedes the end of its request is reset after the response ends.
  const last = own.find(
    each => each.type === types.reset || (each.type === types.headers && (each.flags & endStream) !== 0),
  )
  if (last === undefined) return null
  if (last.type === types.reset) return { status: null, messages: [] }
  const bytes = Buffer.concat(own.filter(each => each.type === types.data).map(each => each.payload))
  const messages: Buffer[] = []
  for (let at = 0; at < bytes.byteLength; ) {
    const end = at + framePrefixBytes + bytes.readUInt32BE(at + 1)
    if (bytes[at] !== 0 || end > bytes.byteLength) throw new Error('an answer that is no message')
    messages.push(bytes.subarray(at + framePrefixBytes, end))
    at = end
  }
  return { status: Number(headerOf(readBlock(last.payload), 'grpc-status')), messages }
}

const decoders = {
  runCommand: CommandResponse,
  streamCommand: CommandResponse,
  heartbeat: HeartbeatResponse,
} as const
const methods = ['runCommand', 'streamCommand', 'streamCommand', 'heartbeat'] as const

/**
 * Calls on a real connection. Each ends once with a status, however its messages are framed, split or interrupted, and
 * whatever the client's windows. No memory is held for it afterward.
 */
const grpcCalls: Family = {
  name: 'grpc-call',
  rejects: 'a status with one of our codes',
  share: 0.2,
  isStateful: true,
  open: async random => {
    const requests = new Mutator(requestCorpus(random))
    const frames = new Mutator(requestCorpus(random).map(grpcFrame))
    let service: OneShard
    let calls: GrpcCalls
    let inputs = 0
    return {
      run: async each => {
        if (inputs++ % inputsOfOneShard === 0) {
          calls = new GrpcCalls()
          service = new OneShard(random)
          const handlers = new ClusterNodeHandlers(new Serving(gateOptions(service)))
          calls.add(handlers.commandMethod())
          calls.addService(clusterNodeMethods, handlers.handlers())
        }
        const window = [65_535, 65_535, 0, 1, 100][each.below(5)]!
        /** The calls that are owed a response. */
        const open = new Map<number, (typeof methods)[number]>()
        let held!: Connection
        const caller: Caller = new Caller({
          open: (stream, headers) => {
            const receiver = calls.take(stream, headers, held)
            if (receiver !== null) return receiver
            open.delete(stream.id)
            stream.respond(okBlock, true)
            return { data: () => {}, complete: () => {}, closed: () => {} }
          },
        })
        held = openConnection(caller.socket, service, connections)
        connections.opened(held, () => caller.connection.destroy(codes.cancel))
        const received = await caller.send(preface, settingsFrame([initialWindow, window]))
        let isTaken = false
        for (let call = 0; call < callsPerInput; call++) {
          const stream = 2 * call + 1
          const method = methods[each.below(methods.length)]!
          const timeout = grpcTimeouts[each.below(grpcTimeouts.length)]
          const count = method === 'streamCommand' ? each.below(6) : 1
          const body = Buffer.concat(
            Array.from({ length: count }, () =>
              each.below(3) === 0 ? frames.next(each) : grpcFrame(requestBytes(each, requests)),
            ),
          )
          const headers = requestOf(
            clusterNodeMethods[method].path,
            ...['content-type', each.below(50) === 0 ? 'text/plain' : 'application/grpc+proto'],
            ...(timeout === undefined ? [] : ['grpc-timeout', timeout]),
          )
          open.set(stream, method)
          received.push(...(await caller.send(frame(types.headers, endHeaders, stream, headers))))
          for (const piece of pieces(body, each)) {
            caller.socket.come(dataFrame(stream, piece))
            if (each.below(4) === 0) received.push(...(await caller.received()))
          }
          const end = each.below(16)
          if (end === 0) open.delete(stream)
          caller.socket.come(end === 0 ? resetFrame(stream) : dataFrame(stream, '', endStream))
        }
        for (const [stream, method] of open) {
          let response: Response | null = null
          for (let turns = 0; ; turns++) {
            response = responseOf(received, stream)
            if (response !== null) break
            if (turns > turnsMax) throw new Error(`no end of ${method}`)
            received.push(
              ...(await caller.send(windowFrame(stream, 1 + each.below(1_000)), windowFrame(0, 1_000))),
            )
          }
          throwUnexpected()
          for (const message of response.messages) decodeMessage<unknown>(decoders[method], message)
          isTaken ||= response.status === 0
        }
        await caller.received()
        if (caller.socket.isEnded) throw new Error('the connection ended')
        if (held.bytes !== 0) throw new Error(`${held.bytes} bytes are held after the last call`)
        caller.socket.destroy()
        connections.closed(held)
        return isTaken ? 'taken' : 'rejected'
      },
    }
  },
}

/** Valid frames, and valid connections made of them. */
function clients(random: Prng): { readonly frames: Buffer[]; readonly whole: Buffer[] } {
  const long = block('x-long', 'x'.repeat(2_000))
  const ids = [1, 3, 5, 7]
  const indexed = Buffer.from('83868741016144012f64697265637400', 'hex')
  const frames = ids.flatMap(id => [
    callFrame(id),
    callFrame(id, endStream),
    frame(
      types.headers,
      endHeaders,
      id,
      Buffer.concat([Buffer.from('8386', 'hex'), block(':path', '/direct')]),
    ),
    frame(types.headers, endHeaders, id, indexed),
    frame(
      types.headers,
      endHeaders | padded,
      id,
      Buffer.concat([Buffer.of(3), requestOf('/direct'), Buffer.alloc(3)]),
    ),
    frame(
      types.headers,
      endHeaders | prioritized,
      id,
      Buffer.concat([Buffer.alloc(5), requestOf('/direct')]),
    ),
    frame(types.headers, endHeaders | endStream, id, block('trailer', 'x')),
    Buffer.concat([
      frame(types.headers, 0, id, requestOf('/direct')),
      frame(types.continuation, 0, id, long.subarray(0, 900)),
      frame(types.continuation, endHeaders, id, long.subarray(900)),
    ]),
    dataFrame(id, random.bytes(10)),
    dataFrame(id, random.bytes(1_000), endStream),
    frame(types.data, padded, id, Buffer.concat([Buffer.of(9), random.bytes(20), Buffer.alloc(9)])),
    dataFrame(id, '', endStream),
    windowFrame(id, 1 + random.below(70_000)),
    resetFrame(id),
    frame(types.priority, 0, id, Buffer.alloc(5)),
  ])
  frames.push(
    ...[pingFrame(), windowFrame(0, 1_000), windowFrame(0, 1_000_000), frame(99, 1, 1, 'unknown')],
    ...[
      settingsFrame(),
      settingsFrame([initialWindow, 100]),
      settingsFrame([initialWindow, 100_000], [1, 0]),
    ],
    ...[
      frame(types.settings, ack, 0),
      frame(types.ping, ack, 0, 'pingpong'),
      frame(types.goAway, 0, 0, Buffer.alloc(8)),
    ],
  )
  const started = Buffer.concat([preface, settingsFrame([initialWindow, 65_535], [1, 4096])])
  const whole = Array.from({ length: 60 }, () => {
    const calls = ids.flatMap(id => {
      return [callFrame(id), dataFrame(id, random.bytes(random.below(300))), dataFrame(id, '', endStream)]
    })
    const others = Array.from({ length: 6 }, () => frames[random.below(frames.length)]!)
    return Buffer.concat([started, ...calls, ...others])
  })
  return { frames, whole }
}

const knownCodes: ReadonlySet<number> = new Set(Object.values(codes))

/**
 * The bytes of a connection. The server keeps it open or closes it with a reason. It sends only well-formed frames, no
 * more than the input calls for, and notifies each handler once of the end of its call.
 */
const http2Frames: Family = {
  name: 'http2-frames',
  rejects: 'GOAWAY with a code',
  share: 0.5,
  open: async random => {
    const { frames, whole } = clients(random)
    const mutators = { frames: new Mutator(frames), whole: new Mutator(whole) }
    const responseBytes = 500
    return {
      run: async each => {
        const closings: number[] = []
        let responded = 0
        const onCall = (call: Served) => {
          const nth = closings.push(0) - 1
          call.closed = () => void closings[nth]!++
          const kind = each.below(6)
          if (kind === 0) return
          if (kind === 1) call.stream.hold()
          else if (kind === 2) call.stream.reset(codes.internal)
          else {
            const bytes = each.below(responseBytes)
            responded += bytes + 200
            call.stream.respond(okBlock)
            call.stream.write(Buffer.alloc(bytes))
            if (kind > 3) call.stream.finish(endBlock)
          }
        }
        const caller = new Caller({ onCall })
        const bytes =
          each.below(3) === 0
            ? Buffer.from(mutators.whole.next(each))
            : Buffer.concat([
                ...[preface, settingsFrame()],
                // Usually opens the calls first, because a frame for an idle stream ends the connection.
                ...(each.below(4) === 0 ? [] : [1, 3, 5, 7].map(id => callFrame(id))),
                // Usually sends few frames, because many client errors on a call also end the connection.
                ...Array.from({ length: 1 + each.below(each.below(3) === 0 ? 40 : 6) }, () =>
                  each.below(32) === 0 ? mutators.frames.next(each) : frames[each.below(frames.length)]!,
                ),
              ])
        const received: Frame[] = []
        for (const piece of pieces(bytes, each)) {
          caller.socket.come(piece)
          if (each.below(8) === 0) received.push(...(await caller.received()))
          if (caller.connection.openStreams > 5)
            throw new Error(`${caller.connection.openStreams} calls are open`)
        }
        for (let i = 0; i < 4; i++) received.push(...(await caller.received()))
        const last = received.at(-1)
        const isRejected = caller.closings.length > 0
        if (isRejected) {
          if (!caller.socket.isEnded || typeof caller.closings[0] !== 'string' || last?.type !== types.goAway)
            throw new Error(`it ended with ${JSON.stringify(last)}: ${caller.closings}`)
          if (!knownCodes.has(last.payload.readUInt32BE(4)) || last.payload.readUInt32BE(4) === 0)
            throw new Error(`the code ${last.payload.readUInt32BE(4)}`)
        } else if (caller.socket.isEnded || caller.socket.destroyed)
          throw new Error('it ended and nobody knows why')
        const outputBytes = received.reduce((sum, { payload }) => sum + 9 + payload.byteLength, 0)
        if (outputBytes > 1_000 + responded + 50 * bytes.byteLength)
          throw new Error(`${outputBytes} bytes are said to ${bytes.byteLength}`)
        for (const { type, payload } of received) {
          if (type > types.continuation) throw new Error(`a frame of the type ${type}`)
          if (type === types.headers) readBlock(payload)
        }
        caller.socket.destroy()
        await caller.received()
        if (caller.closings.length !== 1) throw new Error(`it is closed ${caller.closings.length} times`)
        if (closings.some(times => times !== 1)) throw new Error(`its calls are closed ${closings} times`)
        if (caller.connection.openStreams !== 0) throw new Error('calls are open after the end')
        return isRejected ? 'rejected' : 'taken'
      },
    }
  },
}

/** A server's bytes to a client with three calls. Each call ends once, and an invalid response ends the connection. */
const http2Responses: Family = {
  name: 'http2-answers',
  rejects: 'GOAWAY with a code, or the error that a farewell names',
  share: 0.5,
  open: async random => {
    const long = block('x-long', 'x'.repeat(3_000))
    const frames = [1, 3, 5].flatMap(id => [
      ...Array.from({ length: 3 }, () => frame(types.headers, endHeaders, id, okBlock)),
      ...Array.from({ length: 4 }, () => dataFrame(id, random.bytes(random.below(2_000)))),
      frame(types.headers, endHeaders | endStream, id, endBlock),
      dataFrame(id, '', endStream),
      frame(types.data, padded, id, Buffer.concat([Buffer.of(9), random.bytes(20), Buffer.alloc(9)])),
      Buffer.concat([frame(types.headers, 0, id, okBlock), frame(types.continuation, endHeaders, id, long)]),
      windowFrame(id, 1 + random.below(70_000)),
      resetFrame(id),
      resetFrame(id, codes.none),
    ])
    frames.push(
      ...[pingFrame(), windowFrame(0, 100_000), settingsFrame(), settingsFrame([initialWindow, 100], [3, 2])],
      ...[frame(types.goAway, 0, 0, Buffer.from('0000000300000000', 'hex')), frame(99, 1, 1, 'unknown')],
    )
    const mutator = new Mutator(frames)
    return {
      run: async each => {
        const socket = new FakeSocket()
        const closings: (string | null)[] = []
        const connection = new ClientConnection(socket as Duplex, {
          receiveWindowBytes: 128 * 1024,
          onSettings: () => {},
          onClosed: reason => closings.push(reason),
        })
        const ends = [0, 0, 0]
        for (let i = 0; i < ends.length; i++) {
          const open = () => {
            if (ends[i] !== 0) throw new Error('a call hears more after its end')
          }
          const stream = connection.request(requestOf('/'), {
            headers: open,
            data: open,
            complete: open,
            taken: open,
            closed: () => void ends[i]!++,
          })!
          stream.write(Buffer.alloc(each.below(100_000)))
          if (each.below(2) === 0) stream.finish(null)
          if (each.below(6) === 0) stream.hold()
        }
        const bytes = Buffer.concat([
          settingsFrame(),
          ...Array.from({ length: 1 + each.below(12) }, () =>
            each.below(12) === 0 ? mutator.next(each) : frames[each.below(frames.length)]!,
          ),
        ])
        for (const piece of pieces(bytes, each)) {
          socket.come(piece)
          if (each.below(4) === 0) await turn()
        }
        await turn()
        await turn()
        const isRejected = typeof closings[0] === 'string'
        const received = framesOf(socket.written().subarray(preface.byteLength))
        if (received.rest.byteLength > 0)
          throw new Error(`${received.rest.byteLength} bytes that are no frame`)
        const output = received.frames.at(-1)
        // The connection may already have closed itself, after a GOAWAY and its last call.
        const isLeft = framesOf(bytes).frames.some(({ type }) => type === types.goAway)
        if (isRejected && !socket.destroyed && !((output?.type === types.goAway || isLeft) && socket.isEnded))
          throw new Error(`it ended with ${JSON.stringify(output)}: ${closings}`)
        socket.destroy()
        await turn()
        await turn()
        if (closings.length !== 1) throw new Error(`it is closed ${closings.length} times`)
        if (ends.some(times => times !== 1)) throw new Error(`its calls are closed ${ends} times`)
        if (connection.openStreams !== 0 || connection.availableStreams !== 0)
          throw new Error('it has calls, or room for them')
        return isRejected ? 'rejected' : 'taken'
      },
    }
  },
}

export const http2Families: readonly Family[] = [grpcCalls, http2Frames, http2Responses]
