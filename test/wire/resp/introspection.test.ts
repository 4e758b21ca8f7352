import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { type Argument, argumentsOf } from '../../../src/wire/resp/introspection/arguments.ts'
import { catalogOf } from '../../../src/wire/resp/introspection/catalog.ts'
import { ownCommands } from '../../../src/wire/resp/own-commands.ts'
import { RedisConnection } from '../../core/commands/redis/real-redis.ts'
import { assertShown } from '../../docs/tables.ts'
import { type HttpHarness, startHttp } from '../http/harness.ts'
import { redisCommands } from './redis-commands.ts'

type Entry = [string, number, string[], number, number, number, string[], string[], Spec[], Entry[]]
type Step = [type: 'type', kind: string, spec: 'spec', fields: unknown[]]
type Spec = ['flags', string[], 'begin_search', Step, 'find_keys', Step]

const valuesOf = (pairs: readonly unknown[]) => pairs.filter((_, i) => i % 2 === 1)
const namesOf = (pairs: unknown) => (pairs as unknown[]).filter((_, i) => i % 2 === 0)

describe('the commands that describe the server', () => {
  let server: HttpHarness
  let redis: RedisConnection
  before(async () => {
    server = await startHttp()
    redis = await RedisConnection.open(server.port)
  })
  after(() => {
    redis.close()
    return server.close()
  })
  const call = (line: string): Promise<unknown> => redis.call(line.split(' '))

  it('report the key positions, tips and key specifications of Redis 7.4', async () => {
    const entries = ((await call('COMMAND')) as Entry[]).flatMap(entry => [entry, ...entry[9]])
    const different: string[] = []
    for (const [name, arity, flags, first, last, step, , tips, specs] of entries) {
      const expected = redisCommands.get(name)
      if (expected === undefined) {
        assert.match(name, /^(hgetdel|hgetex|hsetex|sentinel.*|slowlog\|explain)$/)
        continue
      }
      const specTexts = specs.map(([, access, , begin, , find]) =>
        [...access, begin[1], ...valuesOf(begin[3]), find[1], ...valuesOf(find[3])].join(' '),
      )
      const ours = [
        // Unlike Redis 7, these keep their key positions for clients that do not read subcommands.
        /^(memory|object|xgroup|xinfo)$/.test(name) ? expected[0] : [arity, first, last, step].join(' '),
        // facts.test.ts checks the flags of whole commands.
        name.includes('|') ? flags.sort().join(' ') : expected[1],
        tips.sort().join(' '),
        specTexts.join(', '),
      ].join(';')
      if (ours !== expected.join(';')) different.push(`${name};${ours} is not ${expected.join(';')}`)
    }
    assert.deepEqual(different, [])
  })

  it('find subcommands by name', async () => {
    assert.deepEqual(((await call('COMMAND INFO CONFIG|GET')) as Entry[])[0]!.slice(0, 2), ['config|get', -3])
    assert.deepEqual(await call('COMMAND LIST FILTERBY PATTERN module*'), [
      'module',
      'module|list',
      'module|help',
    ])
  })

  it('find the keys of a call', async () => {
    assert.deepEqual(await call('COMMAND GETKEYSANDFLAGS SORT a STORE b'), [
      ['a', ['RO', 'access']],
      ['b', ['OW', 'update']],
    ])
    assert.deepEqual(await call('COMMAND GETKEYS OBJECT FREQ a'), ['a'])
    assert.deepEqual(await call('COMMAND GETKEYS EVAL script 0'), [])
    assert.equal(await call('COMMAND GETKEYS GET'), '-ERR Invalid number of arguments specified for command')
    assert.equal(await call('COMMAND GETKEYS SPUBLISH a b'), '-ERR The command has no key arguments')
  })

  it('document every command, with its arguments or subcommands', async () => {
    const docs = (await call('COMMAND DOCS')) as unknown[]
    assert.equal(docs.length / 2, await call('COMMAND COUNT'))
    const docsOf = (name: string) => docs[docs.indexOf(name) + 1] as unknown[]
    for (const fields of valuesOf(docs) as string[][]) assert.match(fields[3]!, /^\d+\.\d+\.\d+$/, fields[1])
    assert.deepEqual(docsOf('get').slice(-2), [
      'arguments',
      [['name', 'key', 'type', 'key', 'display_text', 'key', 'key_spec_index', 0]],
    ])
    assert.deepEqual(namesOf(docsOf('module').at(-1)), ['module|list', 'module|help'])
  })

  it('list the fields of a client in the order of Redis 7.4', async () => {
    assert.equal(
      String(await call('CLIENT INFO')).replace(/=\S*\n?/g, ''),
      'id addr laddr fd name age idle flags db sub psub ssub multi watch qbuf qbuf-free argv-mem multi-mem rbs rbp obl oll omem ' +
        'tot-mem events cmd user redir resp lib-name lib-ver',
    )
  })

  it('keep a latency histogram for each subcommand that has run', async () => {
    for (const line of ['CONFIG RESETSTAT', 'CLIENT ID', 'CLIENT GETNAME', 'GET', 'TIME']) await call(line)
    assert.deepEqual(namesOf(await call('LATENCY HISTOGRAM')), [
      'config|resetstat',
      'client|id',
      'client|getname',
      'time',
    ])
    assert.deepEqual(namesOf(await call('LATENCY HISTOGRAM time client nope')), [
      'time',
      'client|id',
      'client|getname',
    ])
    assert.deepEqual(namesOf(await call('LATENCY HISTOGRAM client|id')), ['client|id'])
    assert.match(String(await call('INFO commandstats')), /cmdstat_client:calls=/)
  })

  it('are listed in the guide if they are missing', () => assertShown('missing'))
})

describe('the arguments of a command', () => {
  const textOf = ({ name, type, token, children, isOptional, isMultiple }: Argument): string => {
    const inner = children?.map(textOf).join(type === 'oneof' ? '|' : ' ')
    const body = type === 'pure-token' ? '' : inner === undefined ? name : `<${inner}>`
    return `${[token, body].filter(Boolean).join(':')}${isMultiple ? '+' : ''}${isOptional ? '?' : ''}`
  }

  it('are derived from its usage', () => {
    const usages = {
      'key value [key value …]': '<key value>+',
      'key [EX seconds | KEEPTTL] [NX | XX] [GET]': 'key <EX:seconds|KEEPTTL>? <NX|XX>? GET?',
      '[WEIGHTS weight [weight …]] [AGGREGATE SUM | MIN | MAX]': 'WEIGHTS:weight+? AGGREGATE:<SUM|MIN|MAX>?',
      'key BEFORE | AFTER pivot [LIMIT offset count]': 'key <BEFORE|AFTER> pivot LIMIT:<offset count>?',
      'numkeys [key [key …]] [field …]': 'numkeys key+? field+?',
      '[GET offset | SET offset value] … (A a | B)': '<GET:offset|SET:<offset value>>+? <A:a|B>',
    }
    for (const [usage, expected] of Object.entries(usages))
      assert.equal(argumentsOf(usage).map(textOf).join(' '), expected)
  })

  it('require as many words as its arity', () => {
    const wordsOf = ({ type, token, children = [], isOptional }: Argument): number => {
      if (isOptional) return 0
      const counts = children.map(wordsOf)
      const own =
        type === 'oneof' ? Math.min(...counts) : type === 'block' ? counts.reduce((a, b) => a + b) : 1
      return own + Number(token !== undefined && type !== 'pure-token')
    }
    const different = [...catalogOf(ownCommands).values()]
      .filter(({ info, subcommands }) => !info.name.includes('|') && subcommands.length === 0)
      .filter(
        each => each.arguments.reduce((sum, one) => sum + wordsOf(one), 1) !== Math.abs(each.info.arity),
      )
    assert.deepEqual(
      different.map(({ info }) => info.name),
      [],
    )
  })
})
