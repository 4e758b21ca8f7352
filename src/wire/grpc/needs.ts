/**
 * What each gRPC method requires of its caller. It is checked when the call's headers arrive, before any message is read.
 * What depends on the message, such as the node that a peer claims to be, is checked by the handler. An
 * administrative call has its need in its definition.
 */
import type { Need } from '../auth/principal.ts'

const needOfService: ReadonlyMap<string, Need> = new Map([
  ['clusterpb.ClusterNode', 'client'],
  ['log.v1.Log', 'client'],
  // It reveals only the leaders, which NOT_LEADER errors also name.
  ['roundhouse.v1.Shards', 'client'],
  ['roundhouse.v1.Groups', 'client'],
  ['roundhouse.v1.PubSub', 'client'],
  ['roundhouse.v1.Streams', 'client'],
  ['roundhouse.v1.Watch', 'client'],
  ['grpc.health.v1.Health', 'health'],
  ['grpc.reflection.v1.ServerReflection', 'client'],
  ['grpc.reflection.v1alpha.ServerReflection', 'client'],
  ['roundhouse.v1.Peer', 'node'],
])

const needOfMethod: ReadonlyMap<string, Need> = new Map([['/clusterpb.ClusterNode/Heartbeat', 'node']])

/** The need of `/package.Service/Method`; undefined if the service is not listed, in which case it cannot be served. */
export function needOf(path: string): Need | undefined {
  return needOfMethod.get(path) ?? needOfService.get(path.split('/')[1] ?? '')
}

/**
 * Whether a call is admitted while a restore holds off clients: it reads no data, or comes from the CLI, which restores. This
 * guards against accidents. It grants nothing, since the caller still needs its rights.
 */
export function passesRestoreHold(path: string, userAgent = ''): boolean {
  return /^\/(?:roundhouse\.v1\.Shards\/|grpc\.)/.test(path) || userAgent.startsWith('roundhouse-cli/')
}
