import type { Api } from '../api.ts'
import { describeCluster } from './describe-cluster.ts'
import { describeLogDirs } from './describe-log-dirs.ts'

/** The APIs that describe the brokers. */
export const clusterApis: readonly Api[] = [describeCluster, describeLogDirs]
