/** The value of a string key, and its editor. Saving keeps the expiry. */
import { useMemo, useState } from 'preact/hooks'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import { Button } from '../action.tsx'
import { type Draft, draftOf, storedOf } from '../draft.ts'
import { Bytes } from '../parts.tsx'
import { readable } from '../text.ts'
import { DraftField, isSame, type OpenKey, useEdit } from './editor.tsx'

interface Change {
  readonly draft: Draft
  /** The value and the revision when the user started to type. */
  readonly base: JsonBytes
  readonly revision: number
}

export function StringValue(props: {
  readonly open: OpenKey
  readonly value: JsonBytes
  readonly isEditable: boolean
}) {
  const { open, value, isEditable } = props
  const [change, setChange] = useState<Change | null>(null)
  const [isEditing, setEditing] = useState(false)
  const { apply, isBusy, notice, reload, clearProblem } = useEdit(open, () => setChange(null))
  // JSON is formatted for reading only. The editor always holds the stored text.
  const formatted = useMemo(() => (typeof value === 'string' ? readable(value) : value), [value])
  const stored = useMemo(() => (isEditable ? draftOf(value) : null), [value, isEditable])
  const draft = change?.draft ?? stored
  const isPlain = typeof value === 'string' && formatted === value
  if (draft === null || (change === null && !isPlain && !isEditing))
    return (
      <div class="editor">
        <pre class="user-text stored">
          <Bytes bytes={formatted} />
        </pre>
        {typeof value !== 'string' && (
          <p class="caption">These bytes are not valid UTF-8, so they are shown as base64.</p>
        )}
        {isEditable && (
          <p class="actions">
            <Button onClick={() => setEditing(true)}>Edit</Button>
          </p>
        )}
      </div>
    )
  const save = () =>
    apply({
      commands: () => [['SET', open.name, storedOf(draft), 'KEEPTTL']],
      // A newer revision with the same value, as after EXPIRE, is no conflict.
      revision: isSame(change!.base, value) ? open.revision : change!.revision,
      force: 'Overwrite it',
      onDone: () => setChange(null),
    })
  const onInput = (draft: Draft) => {
    clearProblem()
    setChange({ base: value, revision: open.revision, ...change, draft })
  }
  return (
    <div class="editor">
      <DraftField label="Value" draft={draft} isBusy={isBusy} onInput={onInput} />
      {notice}
      <p class="actions">
        <Button class="primary" disabled={isSame(draft, stored)} onClick={save}>
          Save
        </Button>
        {notice === null && <Button onClick={reload}>Reload</Button>}
      </p>
    </div>
  )
}
