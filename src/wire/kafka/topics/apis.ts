import type { Api } from '../api.ts'
import { alterConfigs, incrementalAlterConfigs } from './alter-configs.ts'
import { createPartitions } from './create-partitions.ts'
import { createTopics } from './create-topics.ts'
import { deleteTopics } from './delete-topics.ts'
import { describeConfigs } from './describe-configs.ts'
import { metadata } from './metadata.ts'

/** The APIs that describe, create, change and delete topics. */
export const topicApis: readonly Api[] = [
  metadata,
  createTopics,
  deleteTopics,
  describeConfigs,
  alterConfigs,
  incrementalAlterConfigs,
  createPartitions,
]
