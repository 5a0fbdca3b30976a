package rollcall;

/** The Dubbo service of `register-mode: interface`. */
public interface InterfaceEcho extends Echo {}
