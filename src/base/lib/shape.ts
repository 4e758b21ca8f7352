/** Validates parsed JSON against a table of checks. */

/** A check for each field of a request. */
export type Shape<Request> = { readonly [Field in keyof Request]-?: (value: unknown) => boolean }

export const isCount = (value: unknown) => Number.isSafeInteger(value) && (value as number) >= 0

export const fits =
  <Value>(shape: Shape<Value>) =>
  (value: unknown) =>
    typeof value === 'object' &&
    value !== null &&
    (Object.entries(shape) as [keyof Value, (field: unknown) => boolean][]).every(([field, check]) =>
      check((value as Value)[field]),
    )
