import { makeGenericClientConstructor } from '@grpc/grpc-js'
import { type ClusterNodeClient, ClusterNodeService } from '../gen/clusterpb/cluster.ts'

const serviceName = 'roundhouse.v1.ClusterNode'

/**
 * ClusterNode under the name on which Redis's checks apply. The generated service has GOKV's name, on which `HDEL key`
 * deletes the hash.
 */
export const CommandService = Object.fromEntries(
  Object.entries(ClusterNodeService).map(([name, method]) => [
    name,
    { ...method, path: `/${serviceName}/${method.path.split('/')[2]}` },
  ]),
) as unknown as typeof ClusterNodeService

export const CommandClient = makeGenericClientConstructor(
  CommandService,
  serviceName,
) as unknown as typeof ClusterNodeClient
