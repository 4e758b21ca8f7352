import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { after, before, describe, it } from 'node:test'
import { type HttpHarness, startHttp } from './harness.ts'

const file = new URL('../../../docs/reference/openapi.json', import.meta.url)

describe('docs/reference/openapi.json', () => {
  let h: HttpHarness
  before(async () => {
    h = await startHttp()
  })
  after(() => h.close())

  it('matches the served routes (UPDATE=1 regenerates it)', async () => {
    const served: unknown = JSON.parse((await h.call('GET', '/openapi.json')).text)
    if (process.env.UPDATE === '1') writeFileSync(file, `${JSON.stringify(served, null, 2)}\n`)
    assert.deepEqual(JSON.parse(readFileSync(file, 'utf8')), served)
  })

  it('names each operation once', () => {
    const { paths } = JSON.parse(readFileSync(file, 'utf8')) as {
      paths: Record<string, Record<string, { operationId: string }>>
    }
    const names = Object.values(paths).flatMap(path => Object.values(path).map(each => each.operationId))
    assert.deepEqual([...new Set(names)], names)
  })
})
