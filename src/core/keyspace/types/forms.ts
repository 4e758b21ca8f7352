/**
 * A hash, list, set or sorted set has one of two *forms*. From feature level 8 it starts *packed* into its header row
 * (rows/packed-items.ts): reading it is one lookup, writing it one row, and deleting it needs no sweep. The write that would
 * exceed `packedLimits` first moves its elements into rows of their own. It is never packed again, so a collection near the
 * limit cannot convert back and forth.
 *
 * Each type has one interface for both forms, and this file decides between them. No reply depends on the form, except that
 * a scan returns a packed collection whole.
 */
import { featureLevels } from '../../../base/feature-levels.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { type HeaderOf, type Keys, sizeOf } from '../keys.ts'
import { packedLimits } from '../limits.ts'
import { shortNameBytesMax } from '../rows/element-names.ts'
import { PackedItems } from '../rows/packed-items.ts'
import { type Header, isPacked, type PackedType } from '../rows/rows.ts'

/** A form serves one command. It changes its header in memory, and its caller stores that. */
export interface Form<Type extends PackedType> {
  readonly header: HeaderOf<Type>
}

/** `name` is that of the key, for errors. */
export interface FormMakers<Type extends PackedType, Opened extends Form<Type>> {
  readonly type: Type
  /** The header of an empty collection in rows. */
  create(generation: string): HeaderOf<Type>
  open(keys: Keys, name: string, header: HeaderOf<Type>): Opened
  /** Adds the elements of a packed collection to an empty one in rows. */
  fill(form: Opened, items: PackedItems): void
}

export class Forms<Type extends PackedType, Opened extends Form<Type>> {
  private readonly keys: Keys
  private readonly makers: FormMakers<Type, Opened>

  constructor(keys: Keys, makers: FormMakers<Type, Opened>) {
    this.keys = keys
    this.makers = makers
  }

  /** Returns undefined if the key is missing. Throws WRONG_TYPE. */
  find(name: string): Opened | undefined {
    const header = this.keys.findTyped(name, this.makers.type)
    return header && this.makers.open(this.keys, name, header)
  }

  /** Creates a missing collection, for a write of these elements. `bytesOf` returns the packed size of one. Throws WRONG_TYPE. */
  findOrCreate<Element>(
    name: string,
    elements: Iterable<Element> & { readonly length: number },
    bytesOf: (element: Element) => number,
  ): Opened {
    const { keys, makers } = this
    const { type } = makers
    const header = keys.findOrCreate(name, type, () => {
      // Only the creation depends on the level. An entry of a lower one can meet a packed key, once all members support them.
      const mayPack =
        keys.level >= featureLevels.packedCollections && elements.length <= packedLimits.elementsMax
      // A write that is too large would only convert what it has just packed.
      let bytes = PackedItems.none.length
      if (mayPack) for (const element of elements) bytes += bytesOf(element)
      return mayPack && bytes <= packedLimits.bytesMax
        ? ({
            type,
            revision: 0,
            expiresAtMs: null,
            generation: null,
            items: PackedItems.none,
          } as HeaderOf<Type>)
        : makers.create(keys.birth())
    })
    return makers.open(keys, name, header)
  }

  /**
   * Returns a form that can take this many more elements and packed bytes. `element` is the name of a new field or member. The
   * caller must then store the header of the result, because that may have converted the collection.
   */
  withSpace(name: string, form: Opened, elements: number, bytes: number, element?: Bytes): Opened {
    const header: Header = form.header
    if (!isPacked(header)) return form
    const fits =
      sizeOf(header) + elements <= packedLimits.elementsMax &&
      header.items.length + bytes <= packedLimits.bytesMax &&
      // Rows order longer names by their hash, and both forms must have the same order.
      (element?.length ?? 0) <= shortNameBytesMax
    return fits ? form : this.inRows(name, form)
  }

  /** Converts a packed collection. The caller must store the header of the result. */
  inRows(name: string, form: Opened): Opened {
    const { keys, makers } = this
    const packed: Header = form.header
    if (!isPacked(packed)) return form
    const converted = makers.open(keys, name, makers.create(keys.birth()))
    const header: Header = converted.header
    // It is still the same key, and `store` maintains the due index by comparing with these.
    header.revision = packed.revision
    header.expiresAtMs = packed.expiresAtMs
    makers.fill(converted, packed.items)
    return converted
  }
}
