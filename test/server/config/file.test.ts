import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { formatOf, parseSettingsFile, type SettingsFile } from '../../../src/server/config/file.ts'
import { checkFiles } from '../../../src/server/config/settings.ts'

const parse = (path: string, text: string): SettingsFile =>
  parseSettingsFile(path, new TextEncoder().encode(text))

const flat = (file: SettingsFile) =>
  file.entries.map(({ key, value, line }) => [
    key,
    value.kind === 'list' ? value.items : 'text' in value ? value.text : value.kind,
    line,
  ])

describe('a settings file', () => {
  it('gets its format from its extension', () => {
    const paths = [
      'a.yaml',
      'A.YML',
      'x/b.toml',
      'c.json',
      '.env',
      '.env.production',
      'n1.env',
      'd.conf',
      'yaml',
    ]
    assert.deepEqual(paths.map(formatOf), ['yaml', 'yaml', 'toml', 'json', 'env', 'env', 'env', null, null])
    assert.deepEqual(parse('d.conf', 'port=1').problems, [
      'd.conf: unknown file extension: expected .yaml, .yml, .toml, .json or .env',
    ])
  })

  it('yields keys, values and their line numbers', () => {
    assert.deepEqual(flat(parse('a.yaml', '# c\na: 1\n\nb:\n  - x\n  - y\nc: ~\nd: &x z\ne: [1, 2] # c\n')), [
      ['a', '1', 2],
      ['b', ['x', 'y'], 4],
      ['c', 'nothing', 7],
      ['d', 'z', 8],
      ['e', ['1', '2'], 9],
    ])
    assert.deepEqual(
      flat(parse('a.toml', '# c\na = 1\n"b" = [\n"x",\n"y"]\nc = """\na = 2\n"""\n[d]\nx = 1\n')),
      [
        ['a', '1', null],
        ['b', ['x', 'y'], null],
        ['c', 'a = 2\n', null],
        ['d', 'other', null],
      ],
    )
    assert.deepEqual(flat(parse('a.json', '{"a": 1,\r\n"b": ["x"],\r\n"c": null, "d": {"e": 1}}')), [
      ['a', '1', 1],
      ['b', ['x'], 2],
      ['c', 'nothing', 3],
      ['d', 'other', 3],
    ])
  })

  it('in .env format supports names, quotes and comments', () => {
    const text = '# c\nA=1\n export B = two words # c\nC="x # y"\nD=\'a\nb\'\n\nE=`"`\nF=\nA=3\r\nG="a\\nb"\n'
    assert.deepEqual(flat(parse('.env', text)), [
      ['A', '3', 10],
      ['B', 'two words', 3],
      ['C', 'x # y', 4],
      ['D', 'a\nb', 5],
      ['E', '"', 8],
      ['F', 'nothing', 9],
      ['G', 'a\nb', 11],
    ])
  })

  it('reports the location of a syntax error, and continues if it can', () => {
    const cases: [string, string, RegExp][] = [
      [
        'a.env',
        'A=1\nwhat is this\nB="open\n',
        /^a\.env:2: "what is this" is not NAME=value\na\.env:3: B: the quote " is not closed$/,
      ],
      ['a.yaml', 'a: 1\nb: [1\nc: 2\n', /^a\.yaml:\d: invalid YAML: /],
      ['a.yaml', 'a: 1\na: 2\n', /^a\.yaml:2: invalid YAML: Map keys must be unique$/],
      ['a.yaml', 'a: 1\n---\nb: 2\n', /^a\.yaml:2: invalid YAML: .*multiple documents/],
      ['a.yaml', '- a\n- b\n', /^a\.yaml:1: the file must contain key-value pairs$/],
      ['a.json', '{"a": 1,\n "a": 2}', /^a\.json:2: duplicate key$/],
      ['a.json', '{"a": 1,\n}', /^a\.json:2: column 1: invalid JSON: trailing comma/],
      ['a.json', '[1]', /^a\.json: the file must contain key-value pairs/],
      ['a.yaml', 'a: 1\nb:\u00a02\nc: 3\n', /^a\.yaml:2: this line contains a no-break space \(U\+00A0\)$/m],
      ['a.toml', 'a = 1\nb = = 2\n', /^a\.toml:2: Invalid TOML document: /],
      ['a.toml', 'a = 1\na = 2\n', /^a\.toml:2: Invalid TOML document: /],
    ]
    for (const [path, text, expected] of cases)
      assert.match(parse(path, text).problems.join('\n'), expected, text)
    assert.equal(parse('a.env', 'A=1\nwhat is this\nB=2').entries.length, 2)
  })

  it('is the same in every form that editors save', () => {
    const files = {
      'a.yaml': '# é\nport: 1\nseed:\n  - x\n',
      'a.toml': '# é\nport = 1\nseed = ["x"]\n',
      'a.json': '{"port": 1,\n"zone": "é"}\n',
      'a.env': '# é\nPORT=1\nZONE="a\nb"\n',
    }
    for (const [path, text] of Object.entries(files)) {
      const expected = parse(path, text)
      assert.equal(expected.entries.length, 2)
      for (const end of ['\n', '\r\n', '\r']) {
        const saved = `\ufeff${text.replaceAll('\n', end)}`
        const utf16 = Buffer.from(saved, 'utf16le')
        for (const bytes of [Buffer.from(saved), utf16, Buffer.from(utf16).swap16()])
          assert.deepEqual(parseSettingsFile(path, bytes), expected)
      }
      // Mixed line endings, as left by different editors.
      assert.deepEqual(parse(path, text.replace('\n', '\r')), expected)
      assert.deepEqual(parse(path, `${text}\0`).problems, [
        `${path}: line ${text.split('\n').length} contains a NUL byte: expected a text file`,
      ])
    }
  })

  it('is rejected before parsing if it is too large, too deeply nested or binary', () => {
    const rejection = (path: string, bytes: Uint8Array) => parseSettingsFile(path, bytes).problems[0]
    assert.match(rejection('a.yaml', new Uint8Array(32 * 1024 + 1))!, /larger than 32 KiB/)
    assert.match(rejection('a.toml', Uint8Array.of(0x61, 0xff))!, /not UTF-8/)
    // A longer version of each of these crashes the process that parses it.
    for (const deep of ['[ ', '{"a":', '- ', '? ', 'a: '])
      assert.match(parse('a.yaml', deep.repeat(5_000)).problems[0]!, /nested too deep/, deep)
    let steps = ''
    for (let level = 0; steps.length < 31_000; level += 16) steps += `${' '.repeat(level)}${'- '.repeat(8)}\n`
    for (const format of ['yaml', 'json']) assert.ok(parse(`a.${format}`, steps).problems.length > 0)
    assert.ok(parse('a.toml', `a=${'['.repeat(190)}`).problems.length > 0)
  })

  it('of arbitrary bytes yields settings or errors that name the file, and never throws', () => {
    const path = fc.constantFrom('n.yaml', 'n.toml', 'n.json', 'n.env', '.env')
    const piece = fc.constantFrom(
      ...[
        'port',
        'node_id',
        'PORT=',
        '=',
        ':',
        ' ',
        '\n',
        '\t',
        '"',
        "'",
        '[',
        ']',
        '{',
        '}',
        ',',
        '- ',
        '#',
        '&a',
        '*a',
      ],
      ...[
        '!!x',
        '|',
        '>',
        '---\n',
        '1',
        '1e999',
        '0x1',
        'true',
        'null',
        '1979-05-27',
        '\\',
        '\u0000',
        '\u001b[2J',
        'é',
        '__proto__',
      ],
    )
    const bytes = fc.oneof(
      fc.uint8Array({ maxLength: 300 }),
      fc.array(piece, { maxLength: 60 }).map(pieces => new TextEncoder().encode(pieces.join(''))),
    )
    fc.assert(
      fc.property(path, bytes, (name, content) => {
        const { problems } = checkFiles(parseSettingsFile(name, content))
        for (const each of problems) {
          assert.ok(each.startsWith(name) || each.startsWith('raft_') || each.includes(' says '), each)
          // biome-ignore lint/suspicious/noControlCharactersInRegex: the test asserts that there are none
          assert.doesNotMatch(each, /[\u0000-\u001f\u007f]/)
          assert.ok(each.length < 500)
        }
      }),
      { numRuns: 3_000 },
    )
  })
})
