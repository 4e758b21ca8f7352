/**
 * Recognizes the total, subtotal and average rows of a spreadsheet. A label alone is not enough, because a place can be
 * called Total. The coordinates must also be empty, or computed from the rows above.
 */
import { degreesOf, type ObjectRow } from './row.ts'

const label =
  /(?:^|\s)(?:(?:sub-?)?total(?:s|e|es)?|totaal|sum|summe|somme|suma|gesamt(?:ergebnis)?|ergebnis|average|avg|mean|mittelwert|moyenne|promedio|count|итого|合计|总计|合計)\s*(?::|\(.{0,40}\))?\s*$/iu

class Sums {
  count = 0
  latitude = 0
  longitude = 0

  add(latitude: number, longitude: number): void {
    this.count++
    this.latitude += latitude
    this.longitude += longitude
  }

  explains({ latitude, longitude }: ObjectRow): boolean {
    const fits = (text: string | undefined, sum: number) =>
      !text?.trim() || [sum, sum / this.count, this.count].some(value => isRounded(text, value))
    return this.count > 0 && fits(latitude, this.latitude) && fits(longitude, this.longitude)
  }
}

/** Whether `text` is `value`, to the number of decimals that it shows. */
function isRounded(text: string, value: number): boolean {
  const decimals = /[.,]([0-9]*)/.exec(text)?.[1]?.length ?? 0
  const shown = degreesOf(text, Number.POSITIVE_INFINITY)
  return shown !== undefined && Math.abs(shown - value) <= 0.5 * 10 ** -decimals + 1e-9 * Math.abs(value)
}

export class SummaryRows {
  private readonly all = new Sums()
  private sinceSummary = new Sums()

  /** Takes every row in order. `unclear` has the label of a summary, but other numbers. */
  classify(row: ObjectRow): 'data' | 'summary' | 'unclear' {
    const isLabeled = label.test(row.id ?? '')
    // The label is usually in the first column, which need not be the ID's.
    const isLabeledElsewhere = () => [...row.others()].some(([, cell]) => label.test(cell ?? ''))
    const isComputed = this.all.explains(row) || this.sinceSummary.explains(row)
    if (isComputed && (isLabeled || isLabeledElsewhere())) {
      this.sinceSummary = new Sums()
      return 'summary'
    }
    const [latitude, longitude] = [degreesOf(row.latitude, 90), degreesOf(row.longitude, 180)]
    if (latitude !== undefined && longitude !== undefined)
      for (const sums of [this.all, this.sinceSummary]) sums.add(latitude, longitude)
    return isLabeled ? 'unclear' : 'data'
  }
}
