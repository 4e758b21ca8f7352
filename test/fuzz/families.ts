import { archiveFamilies } from './archive-families.ts'
import { backupFamilies } from './backup-families.ts'
import { commandFamilies } from './command-families.ts'
import { diskFamilies } from './disk-families.ts'
import type { Family } from './family.ts'
import { forwardingFamilies } from './forwarding-families.ts'
import { grpcFamilies } from './grpc-families.ts'
import { httpFamilies } from './http-families.ts'
import { http2Families } from './http2-families.ts'
import { importFamilies } from './import-families.ts'
import { kafkaBatchFamilies } from './kafka-batch-families.ts'
import { kafkaRequestFamilies } from './kafka-request-families.ts'
import { loggerheadFamilies } from './loggerhead-families.ts'
import { respFamilies } from './resp-families.ts'
import { scriptFamilies } from './script-families.ts'
import { stateFamilies } from './state-families.ts'
import { streamFamilies } from './stream-families.ts'
import { textFamilies } from './text-families.ts'
import { watchFamilies } from './watch-families.ts'

/** Every decoder of untrusted bytes. */
export const families: readonly Family[] = [
  ...grpcFamilies,
  ...forwardingFamilies,
  ...http2Families,
  ...httpFamilies,
  ...kafkaBatchFamilies,
  ...kafkaRequestFamilies,
  ...loggerheadFamilies,
  ...respFamilies,
  ...diskFamilies,
  ...stateFamilies,
  ...streamFamilies,
  ...watchFamilies,
  ...commandFamilies,
  ...scriptFamilies,
  ...textFamilies,
  ...importFamilies,
  ...backupFamilies,
  ...archiveFamilies,
]
