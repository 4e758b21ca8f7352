/** The value of a string key, and its editor. Saving keeps the expiry. */
import { useMemo, useState } from 'preact/hooks'
import type { JsonBytes } from '../../../base/api/json/bytes.ts'
import { Button } from '../action.tsx'
import { type Draft, draftOf, storedOf } from '../draft.ts'
import { DraftField } from '../fields.tsx'
import { Bytes } from '../parts.tsx'
import { readable } from '../text.ts'
import { useUnsaved } from '../unsaved.ts'
import { isSame, type OpenKey, useEdit } from './editor.tsx'

interface Change {
  readonly draft: Draft
  /** The value when the user started to type. */
  readonly base: JsonBytes
}

export function StringValue(props: {
  readonly open: OpenKey
  readonly value: JsonBytes
  readonly isEditable: boolean
}) {
  const { open, value, isEditable } = props
  const [change, setChange] = useState<Change | null>(null)
  const [isEditing, setEditing] = useState(false)
  const { apply, isBusy, hasConflict, notice, reload, clearProblem } = useEdit(
    open,
    () => setChange(null),
    change !== null,
  )
  // JSON is formatted for reading only. The editor always holds the stored text.
  const formatted = useMemo(() => (typeof value === 'string' ? readable(value) : value), [value])
  const stored = useMemo(() => (isEditable ? draftOf(value) : null), [value, isEditable])
  const draft = change?.draft ?? stored
  useUnsaved(!isSame(draft, stored))
  if (open.isOutdated && change === null) return null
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
      revision: open.revision,
      force: 'Overwrite it',
      mayCreate: true,
      onDone: () => setChange(null),
    })
  const onInput = (draft: Draft) => {
    clearProblem()
    setChange(isSame(draft, stored) ? null : { base: change?.base ?? value, draft })
  }
  return (
    <div class="editor">
      <DraftField label="Value" draft={draft} isBusy={isBusy} onInput={onInput} />
      {/* Every edit is based on the loaded value, so the draft must not hide a new one. */}
      {change !== null && !open.isOutdated && !isSame(change.base, value) && (
        <section aria-label="Stored value">
          <p class="caption">Since you started to type, the stored value has changed to:</p>
          <pre class="user-text stored">
            <Bytes bytes={formatted} />
          </pre>
        </section>
      )}
      {notice}
      <p class="actions">
        <Button class="primary" disabled={isSame(draft, stored)} onClick={save}>
          Save
        </Button>
        {!hasConflict && <Button onClick={() => void reload()}>Reload</Button>}
      </p>
    </div>
  )
}
