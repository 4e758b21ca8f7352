import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { describe, it } from 'node:test'
import { InputProgress } from '../../../../src/tools/cli/backup/input-progress.ts'
import { ProgressBar, writeNote } from '../../../../src/tools/cli/core/progress.ts'
import type { Output } from '../../../../src/tools/cli/core/shell.ts'

/** A terminal that keeps what stays on its lines. It understands the sequences that return to a line's start and go up. */
function terminal() {
  let text = ''
  const write = (data: string | Uint8Array) => {
    text += data
  }
  const stream = { isTTY: true, columns: 100, write } as unknown as NodeJS.WriteStream
  const lines = () =>
    text
      .replaceAll('\x1b', '^')
      .replace(/.*\n\^\[A/g, '')
      .split('\n')
      .map(line =>
        line
          .replace(/.*\^\[1G/, '')
          .replace(/\^(\[[\d?]*\w|[78])|[█░]+ /g, '')
          .trim(),
      )
  return { output: { isTerminal: true, columns: 100, stream, write } satisfies Output, lines }
}

describe('a progress bar', () => {
  it('makes way for a note, and is full when its work has ended', () => {
    const { output, lines } = terminal()
    const bar = new ProgressBar(output, 'move')
    bar.show({ done: 1, total: 4, detail: '9s left' })
    writeNote(output, 'a note')
    bar.show({ done: 3, total: 4, detail: '2s left' })
    bar.finish()
    assert.deepEqual(lines(), ['a note', 'move 100%  4/4 replicas', ''])
  })

  it('shows what an import has read from a pipe, until it has ended', async t => {
    t.mock.timers.enable({ apis: ['setInterval'] })
    const { output, lines } = terminal()
    const progress = new InputProgress(output)
    const read = async () => {
      for await (const _ of progress.counted(Readable.from(['ab', 'é']))) t.mock.timers.tick(500)
      assert.match(lines().join(), /^import: [24] B read$/)
    }
    await progress.during(read())
    assert.deepEqual(lines(), [''])
  })

  it('shows no percentage without a total', () => {
    const { output, lines } = terminal()
    const bar = new ProgressBar(output, 'import', 'keys')
    bar.show({ done: 0, total: null, detail: 'reading' })
    bar.stop()
    assert.deepEqual(lines(), ['import: 0 keys, reading', ''])
  })
})
