/** Runs the setups in docs/operations/security.md verbatim and from scratch, each with its own directory and ports. */
import assert from 'node:assert/strict'
import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { copyFileSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { after, describe, it } from 'node:test'
import { freePort } from '../support/cluster-node.ts'
import { programPath } from '../support/cluster-program.ts'
import { until } from '../wire/grpc/harness.ts'

const root = resolve(import.meta.dirname, '../..')
const page = readFileSync(join(root, 'docs/operations/security.md'), 'utf8')

/** Returns the two blocks under a heading: the one that starts a node and the one for a second terminal. */
function blocksOf(heading: string): readonly [string, string] {
  const section = page.split(/^## /m).find(each => each.startsWith(heading))!
  const [first, second] = [...section.matchAll(/^```sh\n([\s\S]*?)^```$/gm)].map(([, block]) => block!)
  return [first!, second!]
}

describe('the setups in docs/operations/security.md', () => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-security-'))
  const nodes: ChildProcess[] = []
  copyFileSync(join(root, 'certs.sh'), join(directory, 'certs.sh'))
  after(async () => {
    for (const node of nodes) {
      const ended = new Promise(end => node.once('exit', end))
      node.kill('SIGINT')
      await ended
    }
    rmSync(directory, { recursive: true, force: true })
  })

  const run = (text: string) =>
    new Promise<{ code: number | null; out: string }>(done => {
      const child = execFile('bash', ['-c', text], { cwd: directory, timeout: 60_000 }, (_, stdout, stderr) =>
        done({ code: child.exitCode, out: stdout + stderr }),
      )
    })

  for (const heading of ['A team with passwords', 'Mutual TLS with rules'])
    it(`work: ${heading}`, async () => {
      const port = await freePort()
      const here = (text: string) =>
        text
          .replace(/(127\.0\.0\.1:|--port )809\d/g, `$1${port}`)
          .replaceAll(/(?<=^|\| )roundhouse(?= )/gm, `${process.execPath} ${programPath()}`)
      const [start, second] = blocksOf(heading).map(here) as [string, string]
      const [preparation, serve] = start.split(/(?=^\S+ \S+ serve )/m) as [string, string]
      const prepared = await run(`set -e\n${preparation}`)
      assert.equal(prepared.code, 0, prepared.out)
      const node = spawn('bash', ['-c', `exec ${serve}`], { cwd: directory, stdio: 'ignore' })
      nodes.push(node)
      const scheme = serve.includes('--tls') ? 'https' : 'http'
      const isReady = async () => (await run(`curl -skf ${scheme}://127.0.0.1:${port}/readyz`)).code === 0
      await until('it is ready', isReady, 30_000)
      const exports: string[] = []
      for (const line of second.trimEnd().split('\n')) {
        const [, command, expected = ''] = /^(.*?)(?: +# → (.*))?$/.exec(line)!
        if (command!.startsWith('export ')) {
          exports.push(command!)
          continue
        }
        const { code, out } = await run([...exports, command].join('\n'))
        assert.equal(code, expected.startsWith('NOPERM') ? 1 : 0, `${command}\n${out}`)
        assert.ok(out.includes(expected), `${command}\n${out}`)
      }
    })
})
