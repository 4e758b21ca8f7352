import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { it } from 'node:test'

it('only the bucket adapter imports the AWS SDK, and nothing imports the adapter before it is needed', () => {
  const eager =
    /^(?:import|export) (?!type )[^']* from '(@aws-sdk\/|[./]*(backup\/)?(objects\/)?bucket(-client|-requests|-upload)?\.ts)/m
  const files = readdirSync('src', { recursive: true, encoding: 'utf8' }).filter(name => name.endsWith('.ts'))
  assert.deepEqual(files.filter(name => eager.test(readFileSync(join('src', name), 'utf8'))).sort(), [
    join('backup', 'objects', 'bucket-client.ts'),
    join('backup', 'objects', 'bucket-requests.ts'),
    join('backup', 'objects', 'bucket.ts'),
  ])
})
