/** The forms that run a command on the open key, delete it, and create a key. */
import { useState } from 'preact/hooks'
import { Button, Form, Line, useAction } from '../action.tsx'
import { run } from '../api.ts'
import { draftOf, storedOf } from '../draft.ts'
import { Bytes, ErrorMessage } from '../parts.tsx'
import { keyAddress } from '../text.ts'
import { typedWord, wordsOf } from '../words.ts'
import { DraftField, type OpenKey, useEdit } from './editor.tsx'

export function CommandLine({ open, type }: { readonly open: OpenKey; readonly type: string }) {
  const name = (typeof open.name === 'string' ? typedWord(open.name) : null) ?? 'KEY'
  const [line, setLine] = useState('')
  const [result, setResult] = useState('')
  const { apply, isBusy, notice, clearProblem } = useEdit(open)
  const send = () => {
    setResult('')
    apply({
      commands: () => [wordsOf(line)],
      revision: open.revision,
      force: 'Execute it anyway',
      onDone({ reply }) {
        setResult(`> ${line}\n${typeof reply === 'string' ? reply : JSON.stringify(reply, null, 2)}`)
        setLine('')
      },
    })
  }
  return (
    <Form class="line" onSubmit={send}>
      <Line
        label="Command"
        placeholder={type === 'stream' ? `XINFO GROUPS ${name}` : `EXPIRE ${name} 3600`}
        value={line}
        isBusy={isBusy}
        onInput={line => {
          clearProblem()
          setLine(line)
        }}
      />
      <Button disabled={line.trim() === ''}>Run</Button>
      {notice}
      {result !== '' && (
        <pre class="user-text">
          <Bytes bytes={result} />
        </pre>
      )}
    </Form>
  )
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
      onDone() {
        onDone()
        // The user may have opened another key meanwhile.
        if (location.hash === hash) location.hash = '#/keys'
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
  const [key, setKey] = useState(suggested)
  const [draft, setDraft] = useState(draftOf(''))
  const { start, isBusy, problem } = useAction(async () => {
    const { type, reply } = await run(['SET', key, storedOf(draft), 'NX'])
    if (type === 'nil' || reply === false)
      throw new Error('A key with this name already exists. Select it in the list.')
    onChange()
    location.hash = keyAddress(key)
  })
  return (
    <Form class="editor" onSubmit={start}>
      <h2>New key</h2>
      <p>Select a key to see its value, or store a new one.</p>
      <Line label="Name" placeholder="Name" value={key} isBusy={isBusy} onInput={setKey} />
      <DraftField label="Value" draft={draft} isBusy={isBusy} onInput={setDraft} />
      {problem !== null && <ErrorMessage problem={problem} />}
      <p class="actions">
        <Button class="primary" disabled={key === ''}>
          Store
        </Button>
      </p>
    </Form>
  )
}
