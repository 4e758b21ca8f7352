import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { jsonOf } from '../../../src/base/api/json/bytes.ts'
import { draftOf, storedOf, withInserted } from '../../../src/tools/web/draft.ts'
import { typedWord, wordsOf } from '../../../src/tools/web/words.ts'

const seed = 1
const textOf = (...pieces: string[]) => fc.array(fc.constantFrom(...pieces)).map(each => each.join(''))

describe('the draft of a value', () => {
  it('has nothing that a textarea would alter, and converts back to the same bytes', () => {
    const texts = textOf('\r', '\n', '\r\n', '\\', 'x', '41', '\0', '\t', '\x85', 'é', '😀', '\ufeff')
    const values = fc.oneof(texts, fc.uint8Array().map(jsonOf))
    const property = fc.property(values, value => {
      const draft = draftOf(value)
      assert.doesNotMatch(draft.text, /[^\P{Cc}\n\t]/u)
      assert.deepEqual(storedOf(draft), value)
    })
    fc.assert(property, { seed, numRuns: 2_000 })
  })

  it('takes pasted text exactly, and puts the caret behind it', () => {
    const texts = textOf('\r', '\n', '\r\n', '\\', 'x', '\0', 'é')
    const property = fc.property(texts, texts, (value, pasted) => {
      const draft = draftOf(`<${value}|${value}>`)
      const at = draft.text.indexOf('|')
      const next = withInserted(draft, at, at + 1, `[${pasted}]`)
      assert.equal(storedOf(next.draft), `<${value}[${pasted}]${value}>`)
      assert.doesNotMatch(next.draft.text, /[^\P{Cc}\n\t]/u)
      assert.equal(next.draft.text[next.caret - 1], ']')
    })
    fc.assert(property, { seed, numRuns: 2_000 })
  })

  it('takes the form of text that replaces all of it', () => {
    for (const value of ['a\x1b', 'a\r\nb', 'a', { base64: '/w==' }])
      for (const pasted of ['C:\\\\temp', 'c\nd', 'c\r\nd', '\x1b\\']) {
        const draft = draftOf(value)
        assert.deepEqual(withInserted(draft, 0, draft.text.length, pasted).draft, draftOf(pasted))
      }
  })

  it('rejects what is not an escape or not Unicode', () => {
    for (const text of ['\\', '\\x4', '\\xzz', '\\n', 'a\\\nb'])
      assert.throws(() => storedOf({ form: 'escaped', text }), /is not an escape/)
    assert.throws(() => storedOf({ form: 'escaped', text: '\ud800' }), /surrogate/)
  })
})

describe('the words of the command box', () => {
  it('lose only the quotes around a whole word', () => {
    const line = String.raw`O'Brien O'Neil C:\temp {"a":1} "" 'a "b" c' "\\host\new dir\" "it's"`
    const words = ["O'Brien", "O'Neil", 'C:\\temp', '{"a":1}', '', 'a "b" c', '\\\\host\\new dir\\', "it's"]
    assert.deepEqual(wordsOf(line), words)
    for (const line of ['"open', "'a'b", '{"a": 1}', 'name="a b"', '"say "hi" now"'])
      assert.throws(() => wordsOf(line), /quote/)
  })

  it('are on one line, and only spaces and tabs separate them', () => {
    assert.deepEqual(wordsOf('\na\u3000b\t\u00a0 "c\r\nd"\r\n'), ['a\u3000b', '\u00a0', 'c\r\nd'])
    for (const line of ['a\nb', 'a \r\n\n b', '"a"\r"b"']) assert.throws(() => wordsOf(line), /one command/)
  })

  it('keep every other character of any line that is accepted', () => {
    const property = fc.property(textOf('a', '1', ' ', '\n', '"', "'", '\\', '[', ']'), line => {
      const typed = typedWord(line)
      if (typed !== null) assert.deepEqual(wordsOf(typed), [line])
      let words: string[]
      try {
        words = wordsOf(line)
      } catch (error) {
        return assert.match((error as Error).message, /quote/)
      }
      const patterns = words
        .map(word => word.replace(/[\\[\]]/g, '\\$&'))
        .map(word => `(${word}|"${word}"|'${word}')`)
      assert.match(line, new RegExp(`^\\s*${patterns.join('\\s+')}\\s*$`))
    })
    fc.assert(property, { seed, numRuns: 2_000 })
  })
})
