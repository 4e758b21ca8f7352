import assert from 'node:assert/strict'
import { isFull } from './scale.ts'

/**
 * Asserts a condition on elapsed real time. A busy machine can break such a condition without a fault, so only a full run checks it.
 * On simulated time, use a plain assertion.
 */
export function assertTimely(isTimely: boolean, message: string): void {
  if (isFull) assert.ok(isTimely, message)
}
