/** The elements of a hash, list, set or sorted set, with an editor for one of them. */
import { useEffect, useRef, useState } from 'preact/hooks'
import { Button, Form } from '../action.tsx'
import { draftOf, storedOf } from '../draft.ts'
import { DraftField } from '../fields.tsx'
import { useUnsaved } from '../unsaved.ts'
import { type Table, TableView } from './collection.tsx'
import { type Edit, isSame, type OpenKey, useEdit } from './editor.tsx'
import type { Element, ElementCommands } from './element-commands.ts'

interface Props {
  readonly open: OpenKey
  readonly table: Table
  readonly commands: ElementCommands
}

export function Elements(props: Props) {
  const { table, commands } = props
  const [edited, setEdited] = useState<{ readonly old: Element | null } | null>(null)
  // The other buttons are disabled while the editor is open, so that no click discards a draft.
  const editButton = (index: number) => (
    <Button
      class="link"
      disabled={edited !== null}
      onClick={() =>
        setEdited({ old: { index, cells: table.rows[index]!.slice(0, commands.labels.length) } })
      }
    >
      Edit
    </Button>
  )
  return (
    <>
      {edited === null ? (
        !props.open.isOutdated && (
          <p class="actions editor">
            <Button onClick={() => setEdited({ old: null })}>Add {commands.noun}</Button>
            <Button onClick={() => void props.open.reload()}>Reload</Button>
          </p>
        )
      ) : (
        <ElementEditor {...props} old={edited.old} onClose={() => setEdited(null)} />
      )}
      {!props.open.isOutdated && <TableView table={table} action={editButton} />}
    </>
  )
}

function ElementEditor(props: Props & { readonly old: Element | null; readonly onClose: () => void }) {
  const { open, table, commands, old, onClose } = props
  const { noun, labels, isPositional } = commands
  const [initial] = useState(() => ({
    revision: open.revision,
    drafts: labels.map((_, i) => draftOf(old?.cells[i] ?? '')),
  }))
  const [drafts, setDrafts] = useState(initial.drafts)
  const isChanged = !isSame(drafts, initial.drafts)
  useUnsaved(isChanged)
  // The draft of a new element does not depend on the loaded value, so it survives a reload.
  const { apply, isBusy, notice, clearProblem } = useEdit(
    open,
    () => old !== null && onClose(),
    old !== null && isChanged,
  )
  const section = useRef<HTMLElement>(null)
  useEffect(() => section.current!.querySelector('textarea')!.focus(), [])
  // A newer revision in which the element is the same, as after EXPIRE, is no conflict.
  const candidates = isPositional && old !== null ? table.rows.slice(old.index, old.index + 1) : table.rows
  const isCurrent = old === null || candidates.some(row => isSame(row.slice(0, labels.length), old.cells))
  const write = (commands: Edit['commands'], force: string) =>
    apply({
      commands,
      revision: isCurrent ? open.revision : initial.revision,
      force: isPositional && old !== null ? null : force,
      mayCreate: old === null,
      onDone: onClose,
    })
  const save = () => write(() => commands.save(open.name, drafts.map(storedOf), old), 'Write it anyway')
  return (
    <section class="element" ref={section} aria-label={`${old === null ? 'New' : 'Edited'} ${noun}`}>
      <Form class="editor" onSubmit={save}>
        {labels.map((label, i) => (
          <div key={label}>
            <small aria-hidden="true">{label}</small>
            <DraftField
              label={label}
              draft={drafts[i]!}
              isBusy={isBusy}
              onInput={draft => {
                clearProblem()
                setDrafts(before => before.with(i, draft))
              }}
            />
          </div>
        ))}
        {notice}
        <p class="actions">
          <Button class="primary" disabled={old !== null && !isChanged}>
            Save
          </Button>
          <Button onClick={onClose}>Cancel</Button>
          {old !== null && (
            <Button
              class="danger"
              onClick={() => write(() => commands.remove(open.name, old), 'Remove it anyway')}
            >
              Remove {noun}
            </Button>
          )}
        </p>
      </Form>
    </section>
  )
}
