import assert from 'node:assert/strict'
import { it } from 'node:test'
import { ByteWindow, byteWindowLimits } from '../../../src/client/core/byte-window.ts'

const bytes = 100_000

/** Sends calls to a cluster that finishes one per `callMs`, and returns the latency of the last. */
function latencyMs(callMs: number): number {
  const window = new ByteWindow()
  const started: number[] = []
  let latency = 0
  for (let nowMs = 0; nowMs < 1_000 * callMs; ) {
    for (; window.admits(bytes); started.push(nowMs)) window.started(bytes)
    assert.ok(window.admits(byteWindowLimits.smallBytes))
    nowMs += callMs
    const startedMs = started.shift()!
    window.ended({ bytes, startedMs, timeoutMs: 5_000 }, nowMs)
    latency = nowMs - startedMs
  }
  return latency
}

it('a client keeps as many large calls in flight as the cluster finishes promptly', () => {
  for (const callMs of [3, 20, 100]) {
    const ratio = latencyMs(callMs) / byteWindowLimits.promptMs
    assert.ok(ratio > 0.3 && ratio < 2, `${ratio} at ${callMs} ms per call`)
  }
})
