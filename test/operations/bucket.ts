/** The bucket that the runs of a process share, because the AWS SDK takes its endpoint from the environment. */

import { removeDirectory } from '../support/cluster-node.ts'
import { losingResponse, type Rule, S3Proxy, s3Error } from '../support/s3-proxy.ts'
import { bucket, type Env, S3Server, s3Env, useEnv } from '../support/s3-server.ts'
import { isDenied } from './outages.ts'

const failureChance = 0.06
const failures: readonly Rule[] = [
  losingResponse,
  () => s3Error(500, 'InternalError'),
  () => s3Error(503, 'SlowDown'),
  async (_, forward) => ({ ...(await forward()), halfway: 'drop' }),
]

let shared: Promise<{ server: S3Server; proxy: S3Proxy }> | null = null
let users = 0
let env: Env = {}

export const bucketEnv = () => env
export const inBucket = (path: string) => `s3://${bucket}${path}`

async function start() {
  const server = await new S3Server('minio').start()
  const proxy = await new S3Proxy().start(server.endpoint)
  proxy.rule = (request, forward) => {
    if (isDenied(`s3:/${request.url.pathname}`)) return s3Error(403, 'AccessDenied')
    const failure = failures[Math.floor((Math.random() / failureChance) * failures.length)]
    return failure?.(request, forward) ?? forward()
  }
  env = s3Env(proxy.endpoint)
  useEnv(env)
  return { server, proxy }
}

/** Returns a function that ends the use. The server stops after the last. */
export async function useBucket(): Promise<() => Promise<void>> {
  users++
  shared ??= start()
  const { server, proxy } = await shared
  return async () => {
    if (--users > 0) return
    shared = null
    proxy.stop()
    await server.stop()
    removeDirectory(server.directory)
  }
}
