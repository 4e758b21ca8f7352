/** Returns `target` with some of its members replaced. The other methods still run on `target` itself. */
export function overriding<Target extends object>(target: Target, overrides: Partial<Target>): Target {
  const get = (_: object, name: string | symbol) => {
    const member: unknown = Reflect.get(target, name)
    if (typeof member !== 'function') return member
    const value = (...args: unknown[]) =>
      Reflect.apply(Reflect.get(target, name) as () => unknown, target, args)
    // Later calls find the method on the object itself.
    Object.defineProperty(overrides, name, { value })
    return value
  }
  return Object.setPrototypeOf(overrides, new Proxy({}, { get }))
}
