// What the token and the controller's state allow. The page offers nothing else.

import type { Identity } from "./api";

export const access: { identity: Identity; isWritable: boolean } = { identity: { role: "viewer", tenant: null }, isWritable: false };

export const seesBackbone = (): boolean => access.identity.tenant === null;
/** Drains, cordons and costs. */
export const mayOperate = (): boolean => access.isWritable && ["operator", "admin"].includes(access.identity.role);
/** A replay needs a share, which is a change. */
export const mayReplay = (): boolean => access.isWritable && access.identity.role !== "viewer";
