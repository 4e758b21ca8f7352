/**
 * The lots (keyspace/rows/lots.ts) of a range in LMDB. A lot is a path: one of the range's pages at some level of the tree, and an
 * index for each level from there down. Every page counts as being as wide as the widest of its level, and an index beyond its
 * nodes is a blank. A row's chance therefore does not depend on how full its pages are.
 *
 * In a large range, the widths come from a survey of some pages. A page that proves wider raises them for later draws. Until
 * then its rows share fewer lots than they should have: at least a third for a leaf, and possibly less for a branch if the
 * names in the range differ greatly in length.
 *
 * Safety: the root comes from the thread's read transaction, so LMDB does not reuse the pages below it. A damaged page gives a
 * blank or a wrong key, and callers look each key up through LMDB.
 */
import { closeSync, openSync } from 'node:fs'
import { join } from 'node:path'
import { disableReadAhead } from '../../../base/system/page-cache.ts'
import { type Lots, noLots } from '../../../core/keyspace/rows/lots.ts'
import type { Root } from '../lmdb/lmdb-env.ts'
import { checksumBytes } from '../row-codec.ts'
import {
  childOf,
  nodeAt,
  nodeCountOf,
  nodeHeadBytes,
  pageFlags,
  type Tree,
  transactionOf,
  treeAt,
} from './lmdb-layout.ts'
import { countBelow, keyOf, TreeWalker } from './lmdb-tree.ts'

export const treeLotLimits = {
  /** The surveys that a thread retains. One takes up to about 100 KiB. */
  surveysMax: 64,
} as const

/** A survey reads up to this many pages of each level. */
const surveyedPages = 64
/** A leaf's rows share their lots by at most this factor. A lower one costs more blanks where rows are large. */
const leafBias = 3
const pointerBytes = 2
/** Its multiples are spread evenly modulo 1, without a period that the rows could share. */
const goldenRatio = (Math.sqrt(5) - 1) / 2

export class TreeLots {
  private readonly root: Root
  private file: number | null = null
  private walker: TreeWalker | null = null
  private readonly surveys = new Map<string, Survey>()

  constructor(root: Root) {
    this.root = root
  }

  /** Returns null if the pages are damaged or have another layout. The caller then scans, which reports any damage. */
  of(database: string, from: string, to: string): Lots | null {
    try {
      // LMDB stores each name with a trailing NUL.
      const tree = treeAt(Buffer.from(this.root.get(`${database}\x00`)!), 0)
      this.walker ??= this.openWalker()
      if (tree.root === null) return noLots
      const { walker, surveys } = this
      walker.forgetPages()
      // Every commit that changes a tree writes a new root.
      const version = transactionOf(pageOf(walker, tree, tree.root, 0))
      const id = `${database} ${from.length} ${from}${to}`
      const known = surveys.get(id)
      if (known?.version === version) return known.lots()
      const survey = new Survey(walker, tree, version, { from, to })
      surveys.set(id, survey)
      if (surveys.size > treeLotLimits.surveysMax) surveys.delete(surveys.keys().next().value!)
      return survey.lots()
    } catch {
      return null
    }
  }

  private openWalker(): TreeWalker {
    this.file ??= openSync(join((this.root as Root & { readonly path: string }).path, 'data.mdb'), 'r')
    disableReadAhead(this.file)
    return new TreeWalker(this.file)
  }

  /** LMDB's POSIX locks are on lock.mdb, so this does not release them. A later call of `of` opens the file again. */
  close(): void {
    if (this.file !== null) closeSync(this.file)
    this.file = this.walker = null
    this.surveys.clear()
  }
}

const pageOf = (walker: TreeWalker, tree: Tree, number: number, level: number) =>
  walker.readKind(number, level, level === tree.depth - 1 ? pageFlags.leaf : pageFlags.branch)!

class Survey {
  readonly version: number
  private readonly walker: TreeWalker
  private readonly tree: Tree
  private readonly range: { readonly from: string; readonly to: string }
  /** All pages of the range at level `top`. */
  private readonly pages: readonly number[]
  private readonly top: number
  /** For each level from `top` on, the most nodes in the range that a page has had. */
  private readonly widths: number[]
  private descents = 0

  constructor(walker: TreeWalker, tree: Tree, version: number, range: Survey['range']) {
    this.walker = walker
    this.tree = tree
    this.version = version
    this.range = range
    let pages = [tree.root!]
    let top = 0
    for (; top < tree.depth - 1 && pages.length <= surveyedPages; top++)
      pages = pages.flatMap(number => {
        const { page, first, width } = this.nodesOf(number, top)
        return Array.from({ length: width }, (_, i) => childOf(page, nodeAt(page, first + i)))
      })
    this.pages = pages
    this.top = top
    this.widths = new Array<number>(tree.depth - top).fill(1)
    const narrowest = this.widths.slice()
    const count = Math.min(pages.length, surveyedPages)
    for (let i = 0; i < count; i++)
      this.descend(Math.round((i * (pages.length - 1)) / Math.max(1, count - 1)), narrowest)
    if (pages.length <= surveyedPages) return
    // A few leaves of small rows can hide among many of large ones. None can have more rows than this.
    const capacity = walker.pageBytes / (pointerBytes + nodeHeadBytes + range.from.length + checksumBytes)
    this.widths.push(Math.max(this.widths.pop()!, Math.ceil(capacity / leafBias)))
  }

  lots(): Lots {
    const widths = this.widths.slice()
    return {
      count: widths.reduce((product, width) => product * width, this.pages.length),
      keyAt: lot => {
        try {
          return this.descend(lot, widths)
        } catch {
          return null
        }
      },
    }
  }

  /** The digits of the lot, with the number of pages and `widths` as their bases, are its path. */
  private descend(lot: number, widths: readonly number[]): string | null {
    const { pages, range } = this
    let number = pages[lot % pages.length]!
    const isInside = number !== pages[0] && number !== pages.at(-1)
    let digits = Math.floor(lot / pages.length)
    for (let depth = 0; ; depth++) {
      const { page, first, width } = this.nodesOf(number, this.top + depth, isInside)
      const base = widths[depth]!
      let index = digits % base
      digits = Math.floor(digits / base)
      if (index >= width) return null
      if (width > base) {
        this.widths[depth] = Math.max(this.widths[depth]!, width)
        index = Math.floor(((index + ((++this.descents * goldenRatio) % 1)) * width) / base)
      }
      const node = nodeAt(page, first + index)
      if (depth === widths.length - 1) {
        const key = keyOf(page, node)
        return key >= range.from && key < range.to ? key : null
      }
      number = childOf(page, node)
    }
  }

  /** The nodes of a page that are in the range, or lead to it. Only the pages at the range's ends have others. */
  private nodesOf(number: number, level: number, isInside = false) {
    const { from, to } = this.range
    const page = pageOf(this.walker, this.tree, number, level)
    if (isInside) return { page, first: 0, width: nodeCountOf(page) }
    // The first node of a branch has no key.
    const isLeaf = level === this.tree.depth - 1
    const first = isLeaf ? countBelow(page, 0, from) : countBelow(page, 1, `${from}\x00`) - 1
    return { page, first, width: countBelow(page, isLeaf ? 0 : 1, to) - first }
  }
}
