import * as v from 'valibot';
import { describe, expect, it } from 'vitest';
import { type AdmissionStep, admission, refusal } from '../../../../protocol/cluster/membership/admission.ts';
import type { Certificate } from '../../../../protocol/cluster/membership/certificate.ts';
import { PresageError } from '../../../../protocol/core/errors.ts';
import { decode, encode } from '../../../../protocol/core/wire/codec.ts';

const certificate = (name: string) => ({ name }) as Certificate;
const kinds = ({ send }: AdmissionStep) =>
  send.map((frame) => decode(frame, { name: 'f', maxBytes: 4096, schema: v.looseTuple([v.number()]) })[0]);
const PROFILE = { release: '0.2.0+abc', protocols: ['/presage/x/2', 'x/1'], features: ['sites.y'] };
const OK = encode([1, ['1.0.0', [], []]]);
const side = (role: 'dialler' | 'listener', own: string) =>
  admission(
    role,
    Buffer.from(own),
    (bytes) => certificate(Buffer.from(bytes).toString()),
    () => PROFILE,
  );

describe('admission', () => {
  it('exchanges CERT, CERT, OK, OK, accepting on CERT and confirming on OK', () => {
    const dialler = side('dialler', 'a');
    const listener = side('listener', 'b');
    expect(kinds(listener.start())).toEqual([]);
    const hello = dialler.start();
    expect(kinds(hello)).toEqual([0]);
    const second = listener.receive(hello.send[0]!);
    expect([kinds(second), second.accepted?.name, second.profile]).toEqual([[0], 'a', undefined]);
    const third = dialler.receive(second.send[0]!);
    expect([kinds(third), third.accepted?.name, third.profile]).toEqual([[1], 'b', undefined]);
    const fourth = listener.receive(third.send[0]!);
    expect([kinds(fourth), fourth.accepted, fourth.profile]).toEqual([[1], undefined, PROFILE]);
    const last = dialler.receive(fourth.send[0]!);
    expect([kinds(last), last.profile]).toEqual([[], PROFILE]);
  });
  it('sends the profile only to a peer whose certificate it has accepted', () => {
    const [dialler, listener] = (['dialler', 'listener'] as const).map((role) =>
      admission(
        role,
        Buffer.from(role),
        () => certificate('peer'),
        () => PROFILE,
      ),
    );
    const hello = dialler!.start().send[0]!;
    expect(hello).toEqual(encode([0, Buffer.from('dialler')]));
    const ok = dialler!.receive(listener!.receive(hello).send[0]!).send[0]!;
    expect(() => listener!.receive(encode([1]))).toThrow(PresageError);
    expect(() => listener!.receive(encode([1, ['\x1b[2J', [], []]]))).toThrow(PresageError);
    const last = listener!.receive(ok);
    expect([last.profile, dialler!.receive(last.send[0]!).profile]).toEqual([PROFILE, PROFILE]);
  });
  it.each([
    ['an OK first', [OK]],
    ['a second certificate', [encode([0, Buffer.from('x')]), encode([0, Buffer.from('y')])]],
    ['a second OK', [encode([0, Buffer.from('x')]), OK, OK]],
    ['an unknown frame', [encode([9])]],
    ['an empty frame', [Buffer.alloc(0)]],
    ['a certificate that is text', [encode([0, 'x'])]],
  ])('rejects %s', (_what, frames) => {
    const listener = side('listener', 'b');
    expect(() => {
      for (const frame of frames) listener.receive(frame);
    }).toThrow(PresageError);
  });
  it('reports the error code of a rejection by either side', () => {
    const dialler = side('dialler', 'a');
    expect(() => dialler.receive(refusal('ADMIT_EXPIRED'))).toThrow(/ADMIT_EXPIRED/);
    const strict = admission(
      'listener',
      Buffer.from('b'),
      () => {
        throw new PresageError('ADMIT_REVOKED');
      },
      () => PROFILE,
    );
    expect(() => strict.receive(encode([0, Buffer.from('x')]))).toThrow(
      expect.objectContaining({ code: 'ADMIT_REVOKED' }),
    );
  });
});
