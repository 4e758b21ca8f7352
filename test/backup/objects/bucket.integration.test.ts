import { describe } from 'node:test'
import { BucketStore } from '../../../src/backup/objects/bucket.ts'
import { bucket, missingS3, S3Server } from '../../support/s3-server.ts'
import { objectStoreContract } from './contract.ts'

for (const program of ['minio', 'weed'] as const)
  describe(`a bucket of ${program}`, { skip: missingS3(program) }, () => {
    S3Server.shared(program)
    let count = 0
    // A page of a listing has 1,000 objects.
    objectStoreContract(async () => new BucketStore({ bucket, prefix: `contract/${count++}/` }), 1_010)
  })
