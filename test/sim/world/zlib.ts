import {
  createBrotliCompress,
  createBrotliDecompress,
  createGunzip,
  createZstdCompress,
  createZstdDecompress,
} from 'node:zlib';

// Virtual time does not wait for the thread pool, so a seed would have another history in each run. With this module, the
// streams of zlib do their work in the calling thread. Node passes each native handle its callback in `init`.

const callbacks = new WeakMap<object, () => void>();

for (const create of [
  createGunzip,
  createBrotliCompress,
  createBrotliDecompress,
  createZstdCompress,
  createZstdDecompress,
]) {
  const stream = create();
  const native = Object.getPrototypeOf(Reflect.get(stream, '_handle'));
  const { init, write, writeSync } = native;
  stream.destroy();
  native.init = function (...values: (() => void)[]) {
    const callback = values.find((value) => typeof value === 'function');
    if (callback) callbacks.set(this, callback);
    return init.apply(this, values);
  };
  native.write = function (...values: unknown[]) {
    const callback = callbacks.get(this);
    (callback ? writeSync : write).apply(this, values);
    if (callback) process.nextTick(() => callback.call(this));
  };
}
