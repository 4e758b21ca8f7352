import assert from 'node:assert/strict'
import type { Verdict } from '../../src/base/api/health/verdict.ts'
import { eventually } from '../support/cluster-harness.ts'
import type { NodeProcess } from '../support/cluster-node.ts'

const withinMs = 30_000

/** Waits until the node's output matches, beyond its first `from` characters. */
export const logged = (node: NodeProcess, pattern: RegExp, from = 0) =>
  eventually(`${node.id} logs ${pattern}`, withinMs, () => pattern.test(node.output.slice(from)))

/** The node's verdict, followed by a line with the code and the message of each finding. */
export async function findingsAt({ address }: NodeProcess): Promise<string> {
  const { verdict } = (await (await fetch(`http://${address}/status`)).json()) as { verdict: Verdict }
  return [verdict.state, ...verdict.findings.map(({ code, message }) => `${code}: ${message}`)].join('\n')
}

export const reported = (node: NodeProcess, pattern: RegExp) =>
  eventually(`${node.id} reports ${pattern}`, withinMs, async () => {
    assert.match(await findingsAt(node), pattern)
    return true
  })
