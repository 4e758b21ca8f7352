import assert from 'node:assert/strict'
import { it } from 'node:test'
import type { Stream } from '../../../src/base/net/http2/stream.ts'
import type { CallMemory } from '../../../src/wire/shared/connections.ts'
import { creditOf } from '../../../src/wire/shared/http2.ts'
import { RequestSource, Share } from '../../../src/wire/shared/request-budget.ts'

it('an open call gets the credit for a large request only after clients are released', () => {
  const waiting: (() => void)[] = []
  const credits: string[] = []
  const source = new RequestSource(null, new Share(() => {}))
  let clientHold: object | null = { wait: (resume: () => void) => waiting.push(resume) }
  const ask = (expectedBytes: number) =>
    credits.push(creditOf(stream, { source, clientHold } as unknown as CallMemory, false, 50, expectedBytes))
  const stream = { returnCredit: () => ask(1_000_000) } as unknown as Stream
  for (const bytes of [100, 1_000_000, 1_000_000]) ask(bytes)
  clientHold = null
  for (const resume of waiting) resume()
  assert.deepEqual(credits, ['all', 'none', 'none', 'all'])
})
