import assert from 'node:assert/strict'
import { it } from 'node:test'
import { levelMin, supportedLevel } from '../../../../src/base/feature-levels.ts'
import { exportSubcommand } from '../../../../src/tools/cli/backup/export.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { fakeNode, fakeShell, statusOf } from '../fake-cluster.ts'

it('does not export from a cluster with the rows of a later release', async t => {
  const node = await fakeNode({
    status: () => statusOf({ n1: node.address }, { featureLevel: supportedLevel + 1 }),
  })
  t.after(node.close)
  const shell = fakeShell()
  assert.equal(await runCli(['export', '--node', node.address], shell, [exportSubcommand]), 1)
  assert.match(shell.stderr.text(), /127\.0\.0\.1:\d+: the data has feature level \d+.*use a newer release/)
  assert.equal(shell.stdout.text(), '')
})

it('does not export from a cluster that is older than the previous release', async t => {
  const node = await fakeNode({
    status: () => statusOf({ n1: node.address }, { featureLevel: levelMin - 1 }),
  })
  t.after(node.close)
  const shell = fakeShell()
  assert.equal(await runCli(['export', '--node', node.address], shell, [exportSubcommand]), 1)
  assert.match(
    shell.stderr.text(),
    /the cluster at 127\.0\.0\.1:\d+ has feature level \d+.*upgrade node by node/,
  )
})
