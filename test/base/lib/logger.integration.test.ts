import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { describe, it } from 'node:test'
import { createLogger, type LoggerOptions, type RootLogger } from '../../../src/base/lib/logger.ts'
import { programArguments } from '../../support/program.ts'

async function written(
  options: Omit<LoggerOptions, 'descriptor'>,
  use: (logger: RootLogger) => void,
): Promise<string> {
  const folder = mkdtempSync(join(tmpdir(), 'roundhouse-logger-'))
  const descriptor = openSync(join(folder, 'log'), 'w')
  try {
    const logger = createLogger({ ...options, descriptor })
    use(logger)
    await logger.flush()
    return readFileSync(join(folder, 'log'), 'utf8')
  } finally {
    closeSync(descriptor)
    rmSync(folder, { recursive: true })
  }
}

describe('a logger', () => {
  for (const isNow of [true, false]) {
    it(`writes one JSON object per line with its child's fields, ${isNow ? 'at once for a final message' : 'once flushed'}`, async () => {
      const text = await written({ level: 'info', pretty: false }, logger => {
        logger.child({ node: 'n1' }).warn('slow sync', { ms: 12 })
        logger.debug('not shown')
        logger.error('failed', { error: new Error('why') })
        if (isNow) logger.flushNow()
      })
      const lines = text
        .trimEnd()
        .split('\n')
        .map(line => JSON.parse(line))
        // A final message may overtake a line that a thread is still writing.
        .sort((a, b) => (a.level > b.level ? -1 : 1))
      assert.equal(lines.length, 2)
      assert.deepEqual(
        { ...lines[0], time: 0 },
        { level: 'warn', time: 0, node: 'n1', ms: 12, msg: 'slow sync' },
      )
      assert.deepEqual([lines[1].level, lines[1].error.message], ['error', 'why'])
    })
  }

  it('preserves the order of many lines up to its flush', async () => {
    const text = await written({ level: 'info', pretty: false }, logger => {
      for (let i = 0; i < 1_000; i++) logger.info('event', { i })
    })
    const order = text
      .trimEnd()
      .split('\n')
      .map(line => JSON.parse(line).i)
    assert.deepEqual(
      order,
      Array.from({ length: 1_000 }, (_, i) => i),
    )
  })

  it('writes a human-readable format on request', async () => {
    const text = await written({ level: 'info', pretty: true }, logger =>
      logger.info('joined', { node: 'n1' }),
    )
    assert.match(text, /INFO: joined \{"node":"n1"\}\n$/)
  })

  for (const [where, stderr] of [
    ['that nobody reads', 'pipe'],
    ['on a full disk', '/dev/full'],
  ] as const) {
    const skip = stderr === 'pipe' || process.platform === 'linux' ? false : 'there is no /dev/full'
    it(`blocks neither the work nor the exit of a process whose log is one ${where}`, {
      skip,
      timeout: 60_000,
    }, async () => {
      const log = stderr === 'pipe' ? stderr : openSync(stderr, 'w')
      const args = programArguments(resolve(import.meta.dirname, 'logging-child.ts'))
      const child = spawn(process.execPath, args, { stdio: ['pipe', 'pipe', log] })
      assert.equal(String((await once(child.stdout!, 'data'))[0]), 'through\n')
      child.stdin!.end()
      assert.deepEqual(await once(child, 'exit'), [0, null])
      child.stderr?.destroy()
      if (typeof log === 'number') closeSync(log)
    })
  }
})
