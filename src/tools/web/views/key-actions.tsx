/** The forms that run a command on the open key, delete it, and create a key. */
import { useEffect, useState } from 'preact/hooks'
import { Button, Form, useAction } from '../action.tsx'
import { run } from '../api.ts'
import { type Draft, draftOf, emptyDraft, storedOf } from '../draft.ts'
import { DraftField, Line } from '../fields.tsx'
import { Bytes, ErrorMessage } from '../parts.tsx'
import { keyAddress } from '../text.ts'
import { leave, useUnsaved } from '../unsaved.ts'
import { typedWord, wordsOf } from '../words.ts'
import { type OpenKey, useEdit } from './editor.tsx'

/** A button that appeared at once would take the second click of a double click. */
const cancelAfterMs = 500

export function CommandLine({ open, type }: { readonly open: OpenKey; readonly type: string }) {
  const name = (typeof open.name === 'string' ? typedWord(open.name) : null) ?? 'KEY'
  const [line, setLine] = useState(emptyDraft)
  const [result, setResult] = useState('')
  const { apply, cancel, isBusy, notice, clearProblem } = useEdit(open)
  // A blocking pop must not take an element after its view is closed.
  useEffect(() => cancel, [])
  const [isWaiting, setWaiting] = useState(false)
  useEffect(() => {
    setWaiting(false)
    if (!isBusy) return
    const timer = setTimeout(() => setWaiting(true), cancelAfterMs)
    return () => clearTimeout(timer)
  }, [isBusy])
  const send = () => {
    setResult('')
    apply({
      commands: () => [wordsOf(commandOf(line))],
      revision: open.revision,
      force: 'Execute it anyway',
      mayCreate: true,
      onDone({ reply }) {
        setResult(
          `> ${commandOf(line)}\n${typeof reply === 'string' ? reply : JSON.stringify(reply, null, 2)}`,
        )
        setLine(emptyDraft)
      },
    })
  }
  return (
    <Form class="line" onSubmit={send}>
      <Line
        label="Command"
        placeholder={type === 'stream' ? `XINFO GROUPS ${name}` : `EXPIRE ${name} 3600`}
        draft={line}
        isBusy={isBusy}
        onInput={line => {
          clearProblem()
          setLine(line)
        }}
      />
      <Button disabled={line.text.trim() === ''}>Run</Button>
      {isWaiting && <Button onClick={cancel}>Cancel</Button>}
      {notice}
      {result !== '' && (
        <pre class="user-text">
          <Bytes bytes={result} />
        </pre>
      )}
    </Form>
  )
}

function commandOf(line: Draft): string {
  const command = storedOf(line)
  if (typeof command !== 'string')
    throw new Error('A command must be valid UTF-8. Use the editor for other bytes.')
  return command
}

export function Delete({ open, onDone }: { readonly open: OpenKey; readonly onDone: () => void }) {
  const [isSure, setSure] = useState(false)
  const { apply, notice } = useEdit(open, () => setSure(false))
  const { hash } = location
  const remove = () =>
    apply({
      commands: () => [['DEL', open.name]],
      revision: open.revision,
      force: 'Delete it anyway',
      mayCreate: false,
      onDone() {
        onDone()
        leave(hash, '#/keys')
      },
    })
  return (
    <div class="delete">
      {isSure ? (
        <>
          <span>This cannot be undone.</span>
          <Button class="danger" onClick={remove}>
            Delete permanently
          </Button>
          <Button onClick={() => setSure(false)}>Cancel</Button>
          {notice}
        </>
      ) : (
        <Button onClick={() => setSure(true)}>Delete this key</Button>
      )}
    </div>
  )
}

export function NewKey({
  suggested,
  onChange,
}: {
  readonly suggested: string
  readonly onChange: () => void
}) {
  const [name, setName] = useState(() => draftOf(suggested))
  const [draft, setDraft] = useState(emptyDraft)
  useUnsaved(draft.text !== '')
  const { start, isBusy, problem } = useAction(async () => {
    const { hash } = location
    const key = storedOf(name)
    const { type, reply } = await run(['SET', key, storedOf(draft), 'NX'])
    if (type === 'nil' || reply === false)
      throw new Error('A key with this name already exists. Select it in the list.')
    onChange()
    leave(hash, keyAddress(key))
  })
  return (
    <Form class="editor" onSubmit={start}>
      <h2>New key</h2>
      <p>Select a key to see its value, or store a new one.</p>
      <Line label="Name" placeholder="Name" draft={name} isBusy={isBusy} onInput={setName} />
      <DraftField label="Value" draft={draft} isBusy={isBusy} onInput={setDraft} />
      {problem !== null && <ErrorMessage problem={problem} />}
      <p class="actions">
        <Button class="primary" disabled={name.text === ''}>
          Store
        </Button>
      </p>
    </Form>
  )
}
