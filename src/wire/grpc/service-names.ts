/** The services that reflection lists and the health service knows. `roundhouse.v1.Peer` is internal. */
export const publicServices: readonly string[] = [
  'clusterpb.ClusterNode',
  'log.v1.Log',
  'roundhouse.v1.ClusterNode',
  'roundhouse.v1.Groups',
  'roundhouse.v1.Log',
  'roundhouse.v1.PubSub',
  'roundhouse.v1.Shards',
  'roundhouse.v1.Streams',
  'roundhouse.v1.Watch',
  'roundhouse.v1.Admin',
  'grpc.health.v1.Health',
]

/**
 * ClusterNode and Log are also served in the package roundhouse.v1, whose files compile in every language. This maps
 * each alias to the original name, under which its methods are registered.
 */
const firstNames: ReadonlyMap<string, string> = new Map([
  ['roundhouse.v1.ClusterNode', 'clusterpb.ClusterNode'],
  ['roundhouse.v1.Log', 'log.v1.Log'],
])

/** A client usually repeats its path, and building the same string again would cost as much as parsing the request. */
let last = { path: '', known: '' }

/** Returns `/package.Service/Method` with the service's original name. */
export function knownPath(path: string): string {
  if (path !== last.path) last = { path, known: withFirstName(path) }
  return last.known
}

/** Whether the caller uses GOKV's name of the service, the only one that accepts GOKV's forms of commands. */
export const isGokvPath = (path: string) => path.startsWith('/clusterpb.')

function withFirstName(path: string): string {
  if (!path.startsWith('/roundhouse.v1.')) return path
  const [, service = '', method] = path.split('/')
  const first = firstNames.get(service)
  return first === undefined ? path : `/${first}/${method}`
}
